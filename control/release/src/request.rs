//! The transitions of a release that an operator asks for. Pure.

use callboard_registry::Registry;

use crate::begin::begin;
use crate::changed_routes::ChangedRoutes;
use crate::error::Error;
use crate::fleet::Fleet;
use crate::plan::ReleasePlan;
use crate::release::ReleaseState::{self, Aborted, Held, Paused, Prepared, Promoted, Running};
use crate::release::{Cause, Release};

/// A request of an operator.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Keeps calls away from the new instances.
    Prepare(ReleasePlan),
    /// Begins the steps.
    Start(ReleasePlan, ChangedRoutes),
    /// Stays at the present step.
    Pause,
    /// Continues a release that is paused or held.
    Resume,
    /// Gives all calls to the new instances.
    Promote,
    /// Gives all calls to the old instances.
    Abort,
    /// Ends the effect of the release, so that every version gets calls.
    Clear,
}

/// The release after a request; none if there is nothing to clear. With an `id`, the request is
/// meant for that release only.
pub(crate) fn act(
    registry: &Registry,
    service: &str,
    id: Option<u64>,
    action: Action,
) -> Result<Option<Release>, Error> {
    let last = registry.release(service);
    let not_found = || Error::NotFound(service.to_owned());
    if let Some(id) = id {
        let last = last.ok_or_else(not_found)?;
        if last.id != id {
            return Err(Error::Conflict(format!(
                "the present release of {service} is not {id}, but {}: {}, which is {}",
                last.id,
                last.plan.label(),
                last.state
            )));
        }
    }

    let state = match action {
        Action::Prepare(plan) => {
            return begin(registry, service, plan, ChangedRoutes::default(), Prepared).map(Some);
        }
        Action::Start(plan, changed) => {
            return begin(registry, service, plan, changed, Running).map(Some);
        }
        Action::Clear => return Ok(last.map(|last| cleared(last))),
        Action::Pause => Paused,
        Action::Resume => Running,
        Action::Promote => Promoted,
        Action::Abort => Aborted,
    };
    change(registry, last.ok_or_else(not_found)?, state).map(Some)
}

fn change(registry: &Registry, release: &Release, state: ReleaseState) -> Result<Release, Error> {
    let service = &release.service;
    let fleet = Fleet::read(registry, release);
    let conflict = |text: String| Err(Error::Conflict(text));
    match (release.state, state) {
        (before, after) if before == after => Ok(release.clone()),
        (Promoted, Aborted) if fleet.old.usable == 0 => conflict(format!(
            "{service} has no usable old instance to go back to"
        )),
        (before, _) if !release.in_effect => conflict(format!(
            "the release of {service} was {before}, and is over"
        )),
        (_, Promoted) if fleet.new.usable == 0 => {
            conflict(format!("{service} has no usable new instance to promote"))
        }
        (_, Aborted | Promoted) | (Running, Paused) | (Paused | Held, Running) => Ok(Release {
            cause: (state == Aborted).then_some(Cause::Request),
            ..release.becoming(state, format!("by request, at {} %", release.percent))
        }),
        (before, _) => conflict(format!("the release of {service} is {before}")),
    }
}

fn cleared(release: &Release) -> Release {
    let ended = match release.state {
        Promoted | Aborted => release.clone(),
        Prepared | Running | Paused | Held => Release {
            cause: Some(Cause::Request),
            ..release.becoming(Aborted, "cleared by request; every version gets calls")
        },
    };
    Release {
        in_effect: false,
        ..ended
    }
}

/// A promoted release without effect, once it has nothing left to steer. An aborted one stays in
/// effect, because its old instances may only be restarting.
pub(crate) fn completed(release: &Release, fleet: &Fleet) -> Option<Release> {
    let is_complete = release.in_effect && release.state == Promoted && fleet.is_uniform();
    is_complete.then(|| Release {
        in_effect: false,
        ..release.clone()
    })
}
