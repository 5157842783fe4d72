//! `/v1/event/…`: user events.

use callboard_common::event_filter::EventFilter;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::event::{EVENT_BYTES_MAX, UserEvent};
use callboard_proto::api::meta;
use callboard_proto::api::query::ReadOptions;
use http::{HeaderName, HeaderValue};

use crate::read::wait::Wait;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Host, Route, get, put};

pub(crate) const ROUTES: &[Route] = &[
    put("/v1/event/fire/{name}", "Fire an event", |call| {
        Box::pin(fire(call))
    })
    .with(&[RECIPIENTS])
    .accepts(Body::Bytes)
    .returns(schema_of::<UserEvent>())
    .on(Host::Any),
    get("/v1/event/list", "List the latest events", |call| {
        Box::pin(list(call))
    })
    .with(&[READ, NAMED])
    .local()
    .returns(schema_of::<Vec<UserEvent>>())
    .on(Host::Any),
];

const INDEX: HeaderName = HeaderName::from_static(meta::INDEX);

/// Sends a user event, and responds with it and its new id. The filters travel with the event.
async fn fire(call: &mut Call<'_>) -> Result<Response, Failure> {
    let name = call.argument("Missing name")?.to_owned();
    call.permit(Resource::Event, &name, Level::Write)?;
    let payload = call.body(BODY_MAX).await?;

    let filter = |name: &str| call.params.get(name).unwrap_or("").to_owned();
    let event = UserEvent {
        id: uuid::Uuid::new_v4().to_string(),
        payload: UserEvent::encode(&payload),
        node_filter: filter("node"),
        service_filter: filter("service"),
        tag_filter: filter("tag"),
        version: 1,
        ltime: 0,
        name,
    };

    let filters = [&event.node_filter, &event.service_filter, &event.tag_filter];
    let size =
        event.name.len() + payload.len() + filters.iter().map(|filter| filter.len()).sum::<usize>();
    if size > EVENT_BYTES_MAX {
        let text = format!(
            "user event exceeds configured limit of {EVENT_BYTES_MAX} bytes before encoding"
        );
        return Err(Failure::Refused(text));
    }

    // The filters are compiled only to refuse invalid ones before the event is sent.
    call.api
        .heavy(|| EventFilter::of(&event))
        .await
        .map_err(|error| Failure::Refused(error.to_string()))?;
    call.api.events.fire(&event).await?;
    Ok(json(&event, call.pretty()))
}

/// Lists events. With an index, waits until the last event is another one.
async fn list(call: &Call<'_>) -> Result<Response, Failure> {
    let options = ReadOptions::from_params(&call.params)?;
    let mut changed = call.api.events.subscribe();
    let wait = Wait::begin(call.api, options.wait);
    let mut over = false;
    loop {
        let access = call.access()?;
        let mut events = call.api.events.list(call.params.filled("name"));
        events.retain(|event| access.allows(Resource::Event, &event.name, Level::Read));
        let index = events
            .last()
            .map_or(Index::ZERO.on_wire(), |event| event.list_index());
        if options.index != Some(index) || over {
            let mut response = call.filtered(&events, &access);
            response
                .headers_mut()
                .insert(INDEX, HeaderValue::from(index.0));
            return Ok(response);
        }
        over = !wait.until(changed.changed()).await;
    }
}
