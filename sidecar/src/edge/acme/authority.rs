//! Carries out the requests of one attempt at the CA. Decides nothing, and knows no registry.

use callboard::internal::net::WebClient;
use callboard_proto::api::acme::{AcmeAccount, IssuedCertificate, OpenOrder, PrivateKey};
use callboard_proto::api::traffic::OrderFailure;
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, CertificateIdentifier, ChallengeStatus,
    ChallengeType, Error, Identifier, Key, NewOrder, Order, OrderStatus, Problem,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::failure::{Failure, Kind};
use super::machine::{Action, Reply, Request, Status};
use super::schedule::Advice;
use super::transport::Transport;
use crate::config::AcmeConfig;
use crate::edge::certificates::Certificate;

/// The talk with the CA about one host. It keeps the directory and the nonce between requests.
pub(super) struct Session<'a> {
    config: &'a AcmeConfig,
    host: &'a str,
    transport: Transport,
    account: Option<Account>,
    order: Option<Order>,
}

/// Why a request has no reply.
enum Stop {
    Ca(Error),
    Sorted(Failure),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Ca(error)
    }
}

impl<'a> Session<'a> {
    pub(super) fn new(config: &'a AcmeConfig, client: WebClient, host: &'a str) -> Session<'a> {
        Session {
            config,
            host,
            transport: Transport::new(client),
            account: None,
            order: None,
        }
    }

    pub(super) async fn ask(&mut self, request: Request) -> Result<Reply, Failure> {
        self.send(request).await.map_err(|stop| match stop {
            Stop::Ca(error) => self.failure_of(&error),
            Stop::Sorted(failure) => failure,
        })
    }

    async fn send(&mut self, request: Request) -> Result<Reply, Stop> {
        Ok(match request {
            Request::NewKey => Reply::Key(new_key()?),
            Request::Register(key) => Reply::Account(self.register(key).await?),
            Request::SetEmail(mut account) => {
                account.email.clone_from(&self.config.email);
                let contact = format!("mailto:{}", account.email);
                self.open(&account)
                    .await?
                    .update_contacts(&[&contact])
                    .await?;
                Reply::Account(account)
            }
            Request::Place(account, replaces) => {
                Reply::Placed(self.place(&account, replaces.as_ref()).await?)
            }
            Request::Order(account, order, action) => self.act(&account, order, action).await?,
            Request::Advice(account, certificate) => {
                Reply::Advice(ask_advice(&self.open(&account).await?, &certificate).await?)
            }
        })
    }

    fn builder(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.transport.clone()))
    }

    async fn register(&mut self, key: PrivateKey) -> Result<AcmeAccount, Error> {
        let der = der_of(&key)?;
        let pair = (Key::from_pkcs8_der(der.clone_key())?, der.into());
        let directory = self.config.directory.clone();
        let (account, _credentials) = self.builder().create_from_key(pair, directory).await?;

        let account = self.account.insert(account);
        Ok(AcmeAccount {
            url: account.id().to_owned(),
            email: String::new(),
            key,
            thumbprint: account.key_thumbprint().to_owned(),
        })
    }

    async fn open(&mut self, stored: &AcmeAccount) -> Result<Account, Error> {
        if let Some(account) = self.account.as_ref().filter(|it| it.id() == stored.url) {
            return Ok(account.clone());
        }

        let directory = self.config.directory.clone();
        let opening =
            self.builder()
                .from_parts(stored.url.clone(), der_of(&stored.key)?, directory);
        Ok(self.account.insert(opening.await?).clone())
    }

    async fn place(
        &mut self,
        account: &AcmeAccount,
        replaces: Option<&IssuedCertificate>,
    ) -> Result<OpenOrder, Error> {
        let identifiers = [Identifier::Dns(self.host.to_owned())];
        let mut wanted = NewOrder::new(&identifiers);
        if let Some(certificate) = replaces {
            wanted = wanted.replaces(identifier_of(certificate)?);
        }

        let order = self.open(account).await?.new_order(&wanted).await?;
        let url = self.order.insert(order).url().to_owned();
        tracing::info!(host = self.host, order = url, "ordered a certificate");
        Ok(OpenOrder {
            url,
            key: new_key()?,
            ..OpenOrder::default()
        })
    }

    async fn act(
        &mut self,
        account: &AcmeAccount,
        open: OpenOrder,
        action: Action,
    ) -> Result<Reply, Stop> {
        let order = match self.order.take().filter(|it| it.url() == open.url) {
            Some(mut order) if action == Action::Look => {
                order.refresh().await?;
                order
            }
            Some(order) => order,
            None => self.open(account).await?.order(open.url.clone()).await?,
        };
        let order = self.order.insert(order);

        Ok(match action {
            Action::Look => Reply::Status(status_of(order).await?),
            Action::Invite => {
                challenge_of(order, action).await?;
                Reply::Status(Status::Busy)
            }
            Action::Finalize => {
                order
                    .finalize_csr(&signing_request(self.host, &open.key)?)
                    .await?;
                // An order that stays ready must not be finalized again without a pause.
                let status = status_of(order).await?;
                Reply::Status(if status == Status::Valid {
                    status
                } else {
                    Status::Busy
                })
            }
            Action::Fetch => match order.certificate().await? {
                Some(chain) => Reply::Issued(self.checked(chain, open.key)?),
                None => Reply::Status(Status::Busy),
            },
        })
    }

    fn checked(&self, chain: String, key: PrivateKey) -> Result<IssuedCertificate, Stop> {
        let mut issued = IssuedCertificate {
            chain,
            key,
            ..IssuedCertificate::default()
        };
        let parsed =
            Certificate::of_ca(&self.config.directory, self.host, &issued).map_err(|reason| {
                let detail = format!("it has issued an unusable certificate: {reason}");
                Stop::Sorted(Failure::new(OrderFailure::CaAway, Kind::Fault, detail))
            })?;
        issued.not_before = parsed.not_before;
        issued.not_after = parsed.not_after;
        Ok(issued)
    }

    fn failure_of(&self, error: &Error) -> Failure {
        let Some(response) = self.transport.take_error() else {
            let (cause, kind) = match error {
                // It was part of a challenge or an order.
                Error::Api(problem) => return failure_of_order(problem),
                Error::KeyRejected => (OrderFailure::Account, Kind::Key),
                Error::Unsupported(_) => (OrderFailure::Refused, Kind::Refusal),
                Error::Other(_) => (OrderFailure::CaAway, Kind::Unavailable),
                _ => (OrderFailure::CaAway, Kind::Fault),
            };
            return Failure::new(cause, kind, error.to_string());
        };

        let (problem, mut detail) = match error {
            Error::Api(problem) if problem.r#type.is_some() => words_of(problem),
            _ => ("", format!("status {}", response.status)),
        };
        if let Some(page) = response.instance {
            detail = format!("see {page}: {detail}");
        }
        Failure {
            retry_after: i64::try_from(response.retry_after.as_secs()).unwrap_or(i64::MAX),
            ..Failure::of_response(response.status.as_u16(), problem, detail)
        }
    }
}

/// Returns the type of a problem and its text. An order has one name, so a subproblem is the more
/// exact one.
fn words_of(problem: &Problem) -> (&str, String) {
    let (kind, detail) = match problem.subproblems.first() {
        Some(part) if part.r#type.is_some() => (&part.r#type, &part.detail),
        _ => (&problem.r#type, &problem.detail),
    };
    let kind = kind.as_deref().unwrap_or_default();
    let kind = kind.trim_start_matches("urn:ietf:params:acme:error:");
    (kind, detail.as_deref().unwrap_or(kind).to_owned())
}

fn failure_of_order(problem: &Problem) -> Failure {
    let (kind, detail) = words_of(problem);
    Failure::of_order(kind, detail)
}

async fn status_of(order: &mut Order) -> Result<Status, Stop> {
    Ok(match order.state().status {
        OrderStatus::Pending => challenge_of(order, Action::Look)
            .await?
            .map_or(Status::Busy, Status::Challenge),
        OrderStatus::Ready => Status::Ready,
        OrderStatus::Processing => Status::Busy,
        OrderStatus::Valid => Status::Valid,
        OrderStatus::Invalid => return Err(Stop::Sorted(why_invalid(order).await)),
    })
}

/// Returns the token of the challenge that has not begun. [`Action::Invite`] lets it begin.
async fn challenge_of(order: &mut Order, action: Action) -> Result<Option<String>, Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }

        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge.ok_or(Error::Unsupported("the challenge http-01"))?;
        if challenge.status == ChallengeStatus::Pending {
            if action == Action::Invite {
                challenge.set_ready().await?;
            }
            return Ok(Some(challenge.token.clone()));
        }
    }
    Ok(None)
}

/// Returns the problem of the failed challenge, which an order need not repeat.
async fn why_invalid(order: &mut Order) -> Failure {
    // An authorization that cannot be read, as an expired one, leaves the order as invalid as it is.
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        if let Some(problem) = authorization
            .challenges
            .iter()
            .find_map(|it| it.error.as_ref())
        {
            return failure_of_order(problem);
        }
    }

    match &order.state().error {
        Some(problem) => failure_of_order(problem),
        None => Failure::of_order("", "the order is invalid, or has expired".to_owned()),
    }
}

/// Asks when to renew a certificate; none if the CA gives no advice.
pub(super) async fn ask_advice(
    account: &Account,
    certificate: &IssuedCertificate,
) -> Result<Option<Advice>, Error> {
    let (info, ask_after) = match account.renewal_info(&identifier_of(certificate)?).await {
        Err(Error::Unsupported(_)) => return Ok(None),
        response => response?,
    };
    let window = info.suggested_window;
    Ok(Some(Advice {
        window: window.start.unix_timestamp()..window.end.unix_timestamp(),
        ask_after: i64::try_from(ask_after.as_secs()).unwrap_or(i64::MAX),
    }))
}

fn identifier_of(certificate: &IssuedCertificate) -> Result<CertificateIdentifier<'static>, Error> {
    let leaf = CertificateDer::from_pem_slice(certificate.chain.as_bytes()).map_err(other)?;
    CertificateIdentifier::try_from(&leaf).map_err(other)
}

/// Makes a key of the type ECDSA P-256.
fn new_key() -> Result<PrivateKey, Error> {
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(other)?;
    Ok(PrivateKey(pair.serialize_pem()))
}

fn der_of(key: &PrivateKey) -> Result<PrivatePkcs8KeyDer<'static>, Error> {
    PrivatePkcs8KeyDer::from_pem_slice(key.0.as_bytes()).map_err(|_quotes_key| Error::KeyRejected)
}

fn signing_request(host: &str, key: &PrivateKey) -> Result<Vec<u8>, Error> {
    let pair = KeyPair::from_pem(&key.0).map_err(|_quotes_key| Error::KeyRejected)?;
    let mut parameters = CertificateParams::new([host.to_owned()]).map_err(other)?;
    parameters.distinguished_name = DistinguishedName::new();

    let request = parameters.serialize_request(&pair).map_err(other)?;
    Ok(request.der().to_vec())
}

fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Other(error.into())
}
