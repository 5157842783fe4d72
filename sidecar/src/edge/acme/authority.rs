//! The steps of ACME at one CA. Knows nothing of the registry.

use std::time::Duration;

use callboard_proto::api::acme::{AcmeAccount, IssuedCertificate, OpenOrder, PrivateKey};
use callboard_proto::api::traffic::OrderFailure;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    Identifier, Key, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::schedule::{Advice, Failure};
use super::transport::Transport;
use crate::config::AcmeConfig;

/// How long the other edges get to learn of the account and the host, before the CA asks them.
const SPREAD: Duration = Duration::from_secs(2);
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(90));

pub(super) struct Authority {
    config: AcmeConfig,
    transport: Transport,
}

impl Authority {
    pub(super) fn new(config: AcmeConfig) -> Result<Authority, callboard::Error> {
        let transport = Transport::new(&config)?;
        Ok(Authority { config, transport })
    }

    /// Opens the `known` account or creates one. Returns it also as it is stored.
    pub(super) async fn open_account(
        &self,
        known: Option<AcmeAccount>,
    ) -> Result<(Account, AcmeAccount), Error> {
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let directory = self.config.directory.clone();

        Ok(match known {
            Some(known) => {
                let opening = builder.from_parts(known.url.clone(), der_of(&known.key)?, directory);
                (opening.await?, known)
            }
            None => {
                let key = new_key()?;
                let der = der_of(&key)?;
                let pair = (Key::from_pkcs8_der(der.clone_key())?, der.into());
                let (account, _) = builder.create_from_key(pair, directory).await?;
                let stored = AcmeAccount {
                    url: account.id().to_owned(),
                    email: String::new(),
                    key,
                    thumbprint: account.key_thumbprint().to_owned(),
                };
                (account, stored)
            }
        })
    }

    /// Gives an account the email address of the settings, unless `stored` says that it has it.
    pub(super) async fn set_email(
        &self,
        account: &Account,
        stored: &mut AcmeAccount,
    ) -> Result<(), Error> {
        let email = &self.config.email;
        if stored.email != *email {
            account
                .update_contacts(&[&format!("mailto:{email}")])
                .await?;
            stored.email.clone_from(email);
        }
        Ok(())
    }

    /// Sorts an error by what the operator has to do about it.
    pub(super) fn failure_of(&self, error: Error) -> Failure {
        let asked_wait = self.transport.take_asked_wait().as_secs();
        let (cause, detail, lost_account) = match error {
            Error::Api(problem) => {
                let kind = problem.r#type.as_deref().unwrap_or_default();
                let kind = kind.trim_start_matches("urn:ietf:params:acme:error:");
                let detail = problem.detail.as_deref().unwrap_or(kind).to_owned();
                (cause_of(kind), detail, kind == "accountDoesNotExist")
            }
            Error::Other(_) | Error::Json(_) | Error::Timeout(_) => {
                (OrderFailure::CaAway, error.to_string(), false)
            }
            _ => (OrderFailure::Refused, error.to_string(), false),
        };
        Failure {
            cause,
            detail,
            retry_after: i64::try_from(asked_wait).unwrap_or(i64::MAX),
            lost_account,
        }
    }
}

/// Translates the type of a problem (RFC 8555 section 6.7).
fn cause_of(kind: &str) -> OrderFailure {
    match kind {
        "dns" => OrderFailure::Dns,
        "connection" => OrderFailure::Connection,
        // The last one follows a redirect to HTTPS, which these edges do not send.
        "unauthorized" | "incorrectResponse" | "tls" => OrderFailure::WrongResponse,
        "rateLimited" => OrderFailure::RateLimited,
        "badNonce" | "serverInternal" | "accountDoesNotExist" => OrderFailure::CaAway,
        _ => OrderFailure::Refused,
    }
}

/// Places an order. One that names the certificate which it `replaces` is free of rate limits.
pub(super) async fn begin_order(
    account: &Account,
    host: &str,
    replaces: Option<&IssuedCertificate>,
) -> Result<OpenOrder, Error> {
    let identifiers = [Identifier::Dns(host.to_owned())];
    let mut order = NewOrder::new(&identifiers);
    if let Some(certificate) = replaces {
        order = order.replaces(identifier_of(certificate)?);
    }

    Ok(OpenOrder {
        key: new_key()?,
        url: account.new_order(&order).await?.url().to_owned(),
    })
}

/// Takes an order from any state to its end, and returns the chain of the certificate.
pub(super) async fn finish_order(
    account: &Account,
    host: &str,
    open: &OpenOrder,
) -> Result<String, Error> {
    let mut order = account.order(open.url.clone()).await?;
    if order.state().status == OrderStatus::Pending {
        tokio::time::sleep(SPREAD).await;
        invite_challenge(&mut order).await?;
        order.poll_ready(&POLLING).await?;
    }

    match order.state().status {
        OrderStatus::Invalid => return Err(why_invalid(&mut order).await?.into()),
        OrderStatus::Ready => {
            let request = signing_request(host, &open.key)?;
            order.finalize_csr(&request).await?;
        }
        _ => {}
    }
    order.poll_certificate(&POLLING).await
}

/// Tells the CA that the edges are ready for its challenge, unless it knows.
async fn invite_challenge(order: &mut Order) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }

        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge.ok_or(Error::Unsupported("the challenge http-01"))?;
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

/// Returns the problem of the failed challenge, which an order need not repeat.
async fn why_invalid(order: &mut Order) -> Result<Problem, Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let challenges = &authorization.refresh().await?.challenges;
        if let Some(problem) = challenges.iter().find_map(|it| it.error.clone()) {
            return Ok(problem);
        }
    }
    let problem = order.state().error.clone();
    problem.ok_or(Error::Str("the reason why the order is invalid"))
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
    let pair = KeyPair::generate().map_err(other)?;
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
