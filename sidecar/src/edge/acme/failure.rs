//! Sorts the errors of a CA: by what the operator has to do, and by what the edge does next. Pure.

use callboard_proto::api::traffic::OrderFailure;

/// Why an attempt has failed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) cause: OrderFailure,
    pub(super) kind: Kind,
    pub(super) detail: String,
    /// The seconds that the CA asks us to wait.
    pub(super) retry_after: i64,
}

/// What a failure says about the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The same request may succeed soon.
    Unavailable,
    /// The CA has failed at this request, and may do so for as long as the order exists.
    Fault,
    /// The account may be gone.
    Key,
    /// The CA has refused the request.
    Refusal,
    /// The order is invalid, and stays so.
    Invalid,
}

impl Failure {
    pub(super) fn new(cause: OrderFailure, kind: Kind, detail: String) -> Failure {
        Failure {
            cause,
            kind,
            detail,
            retry_after: 0,
        }
    }

    /// A response with an error `status`. `problem` is the type of its problem without the prefix
    /// (RFC 8555 section 6.7), and empty if it has none, as the page of a proxy.
    pub(super) fn of_response(status: u16, problem: &str, detail: String) -> Failure {
        let (cause, kind) = match (status, problem) {
            // Let's Encrypt calls its own overload `rateLimited`. The next order replaces nothing.
            (502..=504, _) | (_, "badNonce" | "alreadyReplaced") => {
                (OrderFailure::CaAway, Kind::Unavailable)
            }
            (429, _) => (OrderFailure::RateLimited, Kind::Refusal),
            (_, "" | "serverInternal") => (OrderFailure::CaAway, Kind::Fault),
            (_, "accountDoesNotExist" | "unauthorized" | "badPublicKey") => {
                (OrderFailure::Account, Kind::Key)
            }
            _ => (cause_of(problem), Kind::Refusal),
        };
        Failure::new(cause, kind, detail)
    }

    /// The problem of an invalid order, or of its challenge.
    pub(super) fn of_order(problem: &str, detail: String) -> Failure {
        Failure::new(cause_of(problem), Kind::Invalid, detail)
    }
}

fn cause_of(problem: &str) -> OrderFailure {
    match problem {
        "dns" => OrderFailure::Dns,
        "connection" => OrderFailure::Connection,
        // The last one follows a redirect to HTTPS, which these edges do not send.
        "unauthorized" | "incorrectResponse" | "tls" => OrderFailure::WrongResponse,
        "rateLimited" => OrderFailure::RateLimited,
        "serverInternal" => OrderFailure::CaAway,
        "caa" => OrderFailure::Caa,
        "userActionRequired" | "agreementRequired" => OrderFailure::ActionRequired,
        "invalidContact" | "unsupportedContact" | "externalAccountRequired" => {
            OrderFailure::Account
        }
        "rejectedIdentifier" | "unsupportedIdentifier" => OrderFailure::RejectedName,
        _ => OrderFailure::Refused,
    }
}
