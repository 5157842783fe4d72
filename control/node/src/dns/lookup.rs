//! On a server: finds the rows for a client agent, and those of other datacenters. The asked node
//! composes the response by its own settings.
//!
//! Remote services come from copies. Other remote names are looked up by a server of their
//! datacenter.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::{Acl, Secret};
use callboard_cluster::links::{LinkHandler, whole_body};
use callboard_cluster::{AgentResponse, Cluster, NameLookup};
use callboard_proto::acl::rows::ANONYMOUS_SECRET;
use callboard_proto::dns::{Lookup, LookupResult, Settings};
use callboard_proto::{NodeName, ServiceName, ports};
use callboard_registry::prepared_query::Asker;
use futures_util::future::join_all;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tracing::debug;

use super::find::{HealthyInstance, InstanceCache, find_rows, node_row};
use super::message::{ForeignLookup, FoundIn, FoundRows, Question, RowsByType};
use super::view::RegistryView;
use crate::datacenters::copies::{ALL, Copies, CopyView, node_for_wan};

/// The route of lookups on a link.
const PATH: &str = "/link/lookup";
/// How long a lookup may wait for other datacenters: less than a client agent waits for its server.
const WAIT_MAX: Duration = Duration::from_millis(1800);
/// The largest lookup on a link, in bytes.
const QUESTION_MAX: usize = 1024 * 1024;

/// Finds rows in all datacenters.
#[derive(Clone)]
pub struct Finder {
    /// The registry of this datacenter.
    pub cluster: Cluster,
    /// Access control.
    pub acl: Arc<Acl>,
    /// The services of the others.
    pub copies: Copies,
}

/// One lookup.
struct Search<'a> {
    finder: &'a Finder,
    question: Question,
    token: &'a Secret,
    agent: Option<&'a NodeName>,
    translates_addresses: bool,
    /// The datacenter of the client, whose rows are never translated.
    home: &'a str,
}

fn nothing(place: FoundIn) -> RowsByType {
    RowsByType::new(|_| FoundRows::Nothing).found_in(place)
}

impl Finder {
    /// Handles the lookups of client agents, with the permissions of each agent's token.
    pub fn for_agents(self) -> NameLookup {
        Box::new(move |agent, bytes| {
            let finder = self.clone();
            Box::pin(async move {
                let (question, foreign) =
                    postcard::from_bytes(&bytes).map_err(|error| error.to_string())?;
                let token = agent.token.unwrap_or_else(|| Secret::new(ANONYMOUS_SECRET));
                let found = finder
                    .find(
                        question,
                        foreign,
                        &token,
                        NodeName::parse(&agent.name).ok().as_ref(),
                    )
                    .await;
                postcard::to_allocvec(&found).map_err(|error| error.to_string())
            })
        })
    }

    pub(super) async fn find(
        &self,
        question: Question,
        foreign: ForeignLookup,
        token: &Secret,
        agent: Option<&NodeName>,
    ) -> RowsByType {
        let ForeignLookup {
            lookup,
            translates_addresses,
        } = foreign;
        let home = self.copies.links().own();
        let search = Search {
            finder: self,
            question,
            token,
            agent,
            translates_addresses,
            home,
        };
        tokio::time::timeout(WAIT_MAX, search.anywhere(lookup))
            .await
            .unwrap_or_else(|_elapsed| nothing(FoundIn::Unreachable))
    }
}

impl LinkHandler for Finder {
    fn prefix(&self) -> &'static str {
        PATH
    }

    fn answer_link(&self, home: String, request: Request<Incoming>) -> AgentResponse<'_> {
        Box::pin(async move {
            let body = Limited::new(request.into_body(), QUESTION_MAX)
                .collect()
                .await
                .ok();
            let asked = body.and_then(|body| {
                postcard::from_bytes::<(Question, String, bool)>(&body.to_bytes()).ok()
            });

            // Another datacenter has asked for this one's rows, so the lookup is not passed on.
            let found = if let Some((question, token, translates_addresses)) = asked {
                let search = Search {
                    finder: self,
                    question,
                    token: &Secret::new(&token),
                    agent: None,
                    translates_addresses,
                    home: &home,
                };
                search.here().await
            } else {
                nothing(FoundIn::Unreachable)
            };
            Response::new(whole_body(
                postcard::to_allocvec(&found).expect("rows are plain data and always encode"),
            ))
        })
    }
}

impl Search<'_> {
    /// Searches where the question leads. If it names another datacenter, `there` is what it means
    /// in that one.
    async fn anywhere(mut self, there: Option<Lookup>) -> RowsByType {
        if let Some(there) = there
            && let Lookup::ForeignDatacenter { datacenter } =
                std::mem::replace(&mut self.question.lookup, there)
        {
            return if datacenter == ALL {
                self.everywhere().await
            } else {
                self.elsewhere(&datacenter).await
            };
        }

        // Until this server has heard from a leader, a name that it does not find may still exist.
        let acl = &self.finder.acl;
        let is_informed = acl.is_informed();
        let rows = self.here().await;
        if is_informed || !rows.is_empty() {
            rows
        } else if acl.until_informed().await {
            self.here().await
        } else {
            nothing(FoundIn::Unreachable)
        }
    }

    /// Looks up a DNS question in this datacenter. If it is for a prepared query that finds no
    /// instance here, returns the instances of the datacenter to which the query fails over.
    async fn here(&self) -> RowsByType {
        let Finder {
            cluster,
            acl,
            copies,
        } = self.finder;
        let registry = cluster.registry();
        let view = || {
            RegistryView::new(
                registry.clone(),
                acl.access_or_none(&registry, self.token),
                acl,
            )
        };
        let found = self.rows(view(), copies.links().own(), None);

        // Only a prepared query without a local instance goes on.
        let Lookup::Query { query } = &self.question.lookup else {
            return found;
        };
        let resolved = registry.resolve_query(query).ok().flatten();
        let Some(resolved) = resolved.filter(|_| found.is_empty()) else {
            return found;
        };

        // A token that was stored with the query replaces that of the client.
        let wanted = &resolved.query.service;
        let captured = &resolved.query.token.0;
        let token = if captured.is_empty() {
            self.token
        } else {
            &Secret::new(captured)
        };
        let Some(copy) = copies.fail_over(wanted, token).await.view else {
            return found;
        };

        let instances = copy.matching(wanted).into_iter().map(HealthyInstance::from);
        self.rows(view(), &copy.datacenter, Some(instances.collect()))
    }

    /// The rows of another datacenter: from a copy if there is one, or else from its servers.
    async fn elsewhere(&self, datacenter: &str) -> RowsByType {
        let copies = &self.finder.copies;
        if copies.links().status(datacenter).is_none() {
            return nothing(FoundIn::Here);
        }

        let copy = match &self.question.lookup {
            Lookup::Address(_) => return nothing(FoundIn::Datacenter(datacenter.to_owned())),
            // The targets of SRV records have to resolve during an outage too.
            Lookup::Node { name } => NodeName::parse(name).ok().and_then(|name| {
                let views = copies
                    .of_datacenter(datacenter)
                    .into_iter()
                    .filter_map(|copy| copies.view(&copy, self.token));
                views
                    .filter(|view| view.registry.node(&name).is_some())
                    .min_by_key(|view| view.age)
            }),
            _ => self.copy(datacenter).await,
        };

        match copy {
            Some(copy) => self.rows_of_copy(copy),
            None => self
                .ask(datacenter)
                .await
                .unwrap_or_else(|| nothing(FoundIn::Unreachable)),
        }
    }

    /// Datacenters whose link is down count only if the others have no instance.
    async fn everywhere(&self) -> RowsByType {
        if self.service().is_none() {
            return nothing(FoundIn::Here);
        }

        let copies = join_all(
            self.finder
                .copies
                .datacenters()
                .iter()
                .map(|name| self.copy(name)),
        )
        .await;
        let (live, stale): (Vec<_>, Vec<_>) =
            copies.into_iter().flatten().partition(|copy| copy.is_live);

        let mut parts = vec![self.here().await];
        parts.extend(live.into_iter().map(|copy| self.rows_of_copy(copy)));
        if parts.iter().all(RowsByType::is_empty) {
            parts.extend(stale.into_iter().map(|copy| self.rows_of_copy(copy)));
        }
        RowsByType::united(&parts).found_in(FoundIn::Datacenter(self.home.to_owned()))
    }

    fn service(&self) -> Option<ServiceName> {
        let (Lookup::Service { service, .. } | Lookup::Connect { service }) = &self.question.lookup
        else {
            return None;
        };
        ServiceName::parse(ports::split(service).0).ok()
    }

    async fn copy(&self, datacenter: &str) -> Option<CopyView> {
        self.finder
            .copies
            .read(datacenter, &self.service()?, self.token)
            .await
    }

    async fn ask(&self, datacenter: &str) -> Option<RowsByType> {
        let rows = self.fetch(datacenter).await;
        rows.inspect_err(
            |error| debug!(datacenter, %error, "a DNS lookup in another datacenter failed"),
        )
        .ok()
    }

    async fn fetch(
        &self,
        datacenter: &str,
    ) -> Result<RowsByType, Box<dyn std::error::Error + Send + Sync>> {
        let body = postcard::to_allocvec(&(
            &self.question,
            self.token.reveal(),
            self.translates_addresses,
        ))?;
        let response = self
            .finder
            .copies
            .links()
            .fetch(datacenter, Request::post(PATH).body(whole_body(body))?)
            .await?;
        if !response.status().is_success() {
            return Err(format!("status {}", response.status()).into());
        }
        Ok(RowsByType::decode(response.body())?)
    }

    fn rows_of_copy(&self, copy: CopyView) -> RowsByType {
        self.rows(
            RegistryView::new(copy.registry, copy.access, &self.finder.acl),
            &copy.datacenter,
            None,
        )
    }

    /// Looks up the DNS question in `view`, for each record type, and labels the result as found in
    /// `datacenter`.
    ///
    /// `failover_instances` are used instead of the healthy instances of `view`, if a prepared
    /// query has failed over.
    fn rows(
        &self,
        view: RegistryView,
        datacenter: &str,
        failover_instances: Option<Arc<[HealthyInstance]>>,
    ) -> RowsByType {
        let Question {
            lookup,
            only_passing,
            service_ttl,
            client,
        } = &self.question;
        let settings = Settings {
            service_ttl: service_ttl.clone(),
            ..Settings::default()
        };

        let mut cache = InstanceCache::new(view, *only_passing);
        let mut healthy = failover_instances.unwrap_or_else(|| cache.healthy(lookup));
        // A client in another datacenter may need the WAN addresses.
        let translates = self.translates_addresses && datacenter != self.home;
        if translates {
            healthy = healthy.iter().map(HealthyInstance::for_wan).collect();
        }

        // Each record type gets the same random numbers, so that equal rows compare as equal, and
        // are sent once.
        let asker = Asker {
            agent: self.agent,
            address: Some(*client),
        };
        let rng = fastrand::Rng::new();
        let found = RowsByType::new(|kind| {
            match find_rows(
                cache.view(),
                &settings,
                lookup,
                kind,
                &healthy,
                asker,
                &mut rng.clone(),
            ) {
                LookupResult::Node(row) if translates => {
                    let node = NodeName::parse(row.name)
                        .ok()
                        .and_then(|name| cache.view().registry.node(&name));
                    node.map_or(FoundRows::Nothing, |node| {
                        LookupResult::Node(node_row(&node_for_wan(node), None)).into()
                    })
                }
                found => found.into(),
            }
        });

        found.found_in(FoundIn::Datacenter(datacenter.to_owned()))
    }
}
