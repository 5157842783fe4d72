//! A CA that may give any error of RFC 8555 at any step, and counts as Let's Encrypt does.

use std::collections::BTreeMap;

use callboard_proto::api::acme::{AcmeAccount, IssuedCertificate, OpenOrder, PrivateKey};
use callboard_proto::api::traffic::OrderFailure;
use fastrand::Rng;

use crate::edge::acme::failure::{Failure, Kind};
use crate::edge::acme::machine::{Action, Reply, Request, Status};
use crate::edge::acme::schedule::{Advice, DAY, HOUR};

/// The problems of section 6.7 and of RFC 9773, and responses without one.
const PROBLEMS: [(u16, &str); 29] = [
    (400, "accountDoesNotExist"),
    (409, "alreadyReplaced"),
    (400, "alreadyRevoked"),
    (400, "badCSR"),
    (400, "badNonce"),
    (400, "badPublicKey"),
    (400, "badRevocationReason"),
    (400, "badSignatureAlgorithm"),
    (403, "caa"),
    (400, "compound"),
    (400, "connection"),
    (400, "dns"),
    (403, "externalAccountRequired"),
    (403, "incorrectResponse"),
    (400, "invalidContact"),
    (404, "malformed"),
    (403, "orderNotReady"),
    (429, "rateLimited"),
    (503, "rateLimited"),
    (400, "rejectedIdentifier"),
    (500, "serverInternal"),
    (400, "tls"),
    (403, "unauthorized"),
    (400, "unsupportedContact"),
    (400, "unsupportedIdentifier"),
    (403, "userActionRequired"),
    (403, ""),
    (500, ""),
    (503, ""),
];

/// The published limits: a burst, and the seconds in which one more is allowed.
const ACCOUNTS: (&str, i64, i64) = ("accounts of an address", 10, 18 * 60);
const ORDERS: (&str, i64, i64) = ("orders of an account", 300, 36);
const FAILURES: (&str, i64, i64) = ("failed validations of a name", 5, 12 * 60);
const DUPLICATES: (&str, i64, i64) = ("certificates for a name", 5, 7 * DAY / 5);

/// How often the CA misbehaves, in percent. The default is a sound CA.
#[derive(Clone, Copy, Default)]
pub(super) struct Weather {
    /// Requests that get an error, before or after they have taken effect.
    pub(super) errors: u8,
    /// Validations and issues that make the order invalid.
    pub(super) invalid: u8,
    /// Orders that stop for ever.
    pub(super) stuck: u8,
    /// Advice to renew at once, without a reason.
    pub(super) haste: u8,
}

struct Order {
    account: String,
    status: Result<Status, &'static str>,
    is_stuck: bool,
    placed_at: i64,
    certificate: Option<IssuedCertificate>,
}

pub(super) struct Ca {
    pub(super) weather: Weather,
    pub(super) lifetime: i64,
    /// It is about to revoke the certificates that begin before this time.
    pub(super) revokes_before: i64,
    pub(super) issued: BTreeMap<String, u32>,
    /// The first limit that was passed.
    pub(super) passed: Option<String>,
    random: Rng,
    /// By key: whether it is open.
    accounts: BTreeMap<String, bool>,
    orders: Vec<Order>,
    /// For each limit and subject, the time at which its bucket is full again.
    buckets: BTreeMap<(&'static str, String), i64>,
}

fn problem(status: u16, kind: &str) -> Failure {
    Failure::of_response(status, kind, kind.to_owned())
}

impl Ca {
    pub(super) fn new(random: Rng, lifetime: i64) -> Ca {
        Ca {
            weather: Weather::default(),
            lifetime,
            revokes_before: 0,
            issued: BTreeMap::new(),
            passed: None,
            random,
            accounts: BTreeMap::new(),
            orders: Vec::new(),
            buckets: BTreeMap::new(),
        }
    }

    pub(super) fn deactivate_accounts(&mut self) {
        for is_open in self.accounts.values_mut() {
            *is_open = false;
        }
    }

    pub(super) fn forget_accounts(&mut self) {
        self.accounts.clear();
    }

    /// `responses` are those that the edges give to challenges.
    pub(super) fn ask(
        &mut self,
        host: &str,
        request: Request,
        responses: &[String],
        now: i64,
    ) -> Result<Reply, Failure> {
        if matches!(request, Request::NewKey) || !self.happens(self.weather.errors) {
            return self.serve(host, request, responses, now);
        }

        if self.random.bool() {
            // The request takes effect, and its response is lost.
            drop(self.serve(host, request, responses, now));
            if self.random.bool() {
                return Err(Failure::new(
                    OrderFailure::CaAway,
                    Kind::Unavailable,
                    String::new(),
                ));
            }
            return Err(problem(500, "serverInternal"));
        }
        let (status, kind) = PROBLEMS[self.random.usize(..PROBLEMS.len())];
        Err(Failure {
            retry_after: [0, 0, 0, 30, HOUR, DAY][self.random.usize(..6)],
            ..problem(status, kind)
        })
    }

    fn happens(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }

    fn count(
        &mut self,
        (name, burst, interval): (&'static str, i64, i64),
        subject: &str,
        now: i64,
    ) {
        let full_at = self.buckets.entry((name, subject.to_owned())).or_default();
        *full_at = now.max(*full_at) + interval;
        if *full_at > now + burst * interval {
            self.passed
                .get_or_insert(format!("the limit on {name} is passed"));
        }
    }

    fn admit(&self, account: &AcmeAccount) -> Result<(), Failure> {
        match self.accounts.get(&account.key.0) {
            Some(true) => Ok(()),
            Some(false) => Err(problem(403, "unauthorized")),
            None => Err(problem(400, "accountDoesNotExist")),
        }
    }

    fn serve(
        &mut self,
        host: &str,
        request: Request,
        responses: &[String],
        now: i64,
    ) -> Result<Reply, Failure> {
        Ok(match request {
            Request::NewKey => Reply::Key(PrivateKey(self.random.u64(..).to_string())),
            Request::Register(key) => {
                if !self.accounts.contains_key(&key.0) {
                    self.accounts.insert(key.0.clone(), true);
                    self.count(ACCOUNTS, "", now);
                }
                let account = AcmeAccount {
                    url: key.0.clone(),
                    email: String::new(),
                    thumbprint: key.0.clone(),
                    key,
                };
                self.admit(&account)?;
                Reply::Account(account)
            }
            Request::SetEmail(mut account) => {
                self.admit(&account)?;
                account.email = super::EMAIL.to_owned();
                Reply::Account(account)
            }
            Request::Place(account, _replaces) => {
                self.admit(&account)?;
                if !self.issued.contains_key(host) {
                    self.count(ORDERS, &account.url, now);
                }
                let url = self.orders.len().to_string();
                let is_stuck = self.happens(self.weather.stuck);
                self.orders.push(Order {
                    account: account.url,
                    status: Ok(Status::Challenge(url.clone())),
                    is_stuck,
                    placed_at: now,
                    certificate: None,
                });
                Reply::Placed(OpenOrder {
                    url,
                    ..OpenOrder::default()
                })
            }
            Request::Order(account, open, action) => {
                self.admit(&account)?;
                let is_proven = responses.contains(&format!("{}.{}", open.url, account.thumbprint));
                let number: usize = open.url.parse().expect("the CA has made the URL");
                if self.orders[number].account != account.url {
                    return Err(problem(403, "unauthorized"));
                }
                self.act(host, number, action, is_proven, now)?
            }
            Request::Advice(_, certificate) => {
                let begin = certificate.not_before + self.lifetime / 2;
                let is_urgent = certificate.not_before < self.revokes_before
                    || self.happens(self.weather.haste);
                let window = if is_urgent {
                    now - HOUR..now - 1
                } else {
                    begin..begin + DAY
                };
                Reply::Advice(Some(Advice {
                    window,
                    ask_after: 6 * HOUR,
                }))
            }
        })
    }

    fn act(
        &mut self,
        host: &str,
        number: usize,
        action: Action,
        is_proven: bool,
        now: i64,
    ) -> Result<Reply, Failure> {
        let order = &self.orders[number];
        if now > order.placed_at + 7 * DAY {
            return Err(problem(404, "malformed"));
        }

        let is_stuck = order.is_stuck;
        let status = match (action, order.status.clone()) {
            (Action::Fetch, Ok(Status::Valid)) => {
                return Ok(Reply::Issued(
                    order.certificate.clone().expect("it is valid"),
                ));
            }
            (Action::Invite, Ok(Status::Challenge(_))) if is_stuck => Ok(Status::Busy),
            (Action::Invite, Ok(Status::Challenge(_))) => {
                if is_proven && !self.happens(self.weather.invalid) {
                    Ok(Status::Ready)
                } else {
                    self.count(FAILURES, host, now);
                    Err(PROBLEMS[self.random.usize(..PROBLEMS.len())].1)
                }
            }
            (Action::Finalize, Ok(Status::Ready)) => self.issue(host, number, now),
            (Action::Finalize | Action::Fetch, _) => return Err(problem(403, "orderNotReady")),
            (_, status) => status,
        };

        self.orders[number].status = status.clone();
        match (action, status) {
            (Action::Invite, _) => Ok(Reply::Status(Status::Busy)),
            (_, Ok(status)) => Ok(Reply::Status(status)),
            (_, Err(kind)) => Err(Failure::of_order(kind, kind.to_owned())),
        }
    }

    fn issue(&mut self, host: &str, number: usize, now: i64) -> Result<Status, &'static str> {
        if self.happens(self.weather.invalid) {
            return Err("serverInternal");
        }

        self.count(DUPLICATES, host, now);
        *self.issued.entry(host.to_owned()).or_default() += 1;
        self.orders[number].certificate = Some(IssuedCertificate {
            chain: number.to_string(),
            not_before: now,
            not_after: now + self.lifetime,
            ..IssuedCertificate::default()
        });
        Ok(Status::Valid)
    }
}
