//! Errors of commands and their exit codes.
//!
//! Called as `consul`, the binary exits with 1 for every error, like Consul's. Under its own name,
//! the exit code tells the kind of error. Messages that scripts may match have Consul's wording.

use callboard::http::ApiResponse as Answer;
use callboard_common::child_process::ProgramError;
use callboard_common::text::mask::mask;
use http::StatusCode;

/// The result of a command: its exit code, or an error.
pub type CommandResult = Result<u8, Failure>;

/// The exit code of a report that found a problem.
pub const PROBLEMS_FOUND: u8 = 8;
/// The exit code of a report that found no problem, but could not see everything.
pub(crate) const PARTLY_SEEN: u8 = 9;

/// The kind of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Any other error.
    Failed,
    /// The command line is invalid; nothing was attempted.
    Usage,
    /// The object does not exist.
    NotFound,
    /// The token lacks a permission.
    Denied,
    /// Another client changed the object first or holds it.
    Conflict,
    /// No agent responded.
    Unreachable,
    /// The time limit was reached.
    TimedOut,
    /// Only a part was done; the message says which.
    Partial,
}

/// Which exit codes are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitCodes {
    /// Consul's: the binary was called as `consul`.
    Consul,
    /// Callboard's own.
    Own,
}

impl Kind {
    /// The exit code.
    pub(crate) fn code(self, exit_codes: ExitCodes) -> u8 {
        if exit_codes == ExitCodes::Consul {
            return 1;
        }
        match self {
            Kind::Failed => 1,
            Kind::Usage => 2,
            Kind::NotFound => 3,
            Kind::Denied => 4,
            Kind::Conflict => 5,
            Kind::Unreachable => 6,
            Kind::TimedOut => 7,
            Kind::Partial => 9,
        }
    }
}

/// An error with its message.
#[derive(Debug)]
pub struct Failure {
    /// The kind, which decides the exit code.
    pub(crate) kind: Kind,
    /// What failed.
    pub(crate) text: String,
    /// The causes, outermost first.
    pub(crate) causes: Vec<String>,
    /// What to try next.
    pub(crate) hint: Option<String>,
}

impl Failure {
    /// An error without a cause.
    pub fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            causes: Vec::new(),
            hint: None,
        }
    }

    /// An error with the chain of causes.
    pub fn caused_by(kind: Kind, text: impl Into<String>, error: &dyn std::error::Error) -> Self {
        let mut failure = Self::new(kind, text);
        let mut cause = Some(error);
        while let Some(error) = cause {
            failure.causes.push(error.to_string());
            cause = error.source();
        }
        failure
    }

    /// An invalid command line.
    pub fn usage(text: impl Into<String>) -> Self {
        Self::new(Kind::Usage, text)
    }

    /// Adds a hint about what to try next.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The message and its causes in one line, without secrets.
    pub(crate) fn line(&self) -> String {
        let parts: Vec<&str> = std::iter::once(&self.text)
            .chain(&self.causes)
            .map(String::as_str)
            .collect();
        mask(&parts.join(": ")).replace('\n', " ")
    }

    /// An error response.
    pub(crate) fn from_response(doing: &str, answer: &Answer) -> Self {
        let cut = &answer.body[..answer.body.len().min(4096)];
        let body = String::from_utf8_lossy(cut);
        let code = answer.status.as_u16();
        let text = format!(
            "{doing}: Unexpected response code: {code} ({})",
            body.trim()
        );
        // The response for a missing policy or role ends with "ACL not found", too.
        let fits = |part: &str| body.contains(part) && !body.starts_with("Requested ");
        let hint = HINTS
            .iter()
            .find(|(part, _)| fits(part))
            .map(|(_, hint)| (*hint).to_owned());
        Self {
            hint,
            ..Self::new(kind_of(answer.status), text)
        }
    }
}

/// Parts of error responses, and what to try next.
const HINTS: [(&str, &str); 7] = [
    (
        "ACL support disabled",
        "set acl.enabled = true on the servers, and restart them",
    ),
    (
        "ACL not found",
        "the token is mistyped, expired or of another cluster; `callboard doctor` shows what sets \
         it",
    ),
    (
        "lacks permission",
        "set a token with this permission by -token-file or CONSUL_HTTP_TOKEN",
    ),
    (
        "No cluster leader",
        "`callboard status` shows which servers are missing",
    ),
    (
        "No path to datacenter",
        "`callboard catalog datacenters` prints the linked datacenters",
    ),
    (
        "Unknown service ID",
        "`callboard services get SERVICE` shows ids and nodes; run the command on that node",
    ),
    (
        "Unknown check ID",
        "`callboard checks list` shows ids and nodes; run the command on that node",
    ),
];

/// The kind of an error response.
fn kind_of(status: StatusCode) -> Kind {
    match status {
        StatusCode::NOT_FOUND => Kind::NotFound,
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Kind::Denied,
        StatusCode::CONFLICT => Kind::Conflict,
        _ => Kind::Failed,
    }
}

impl From<callboard::Error> for Failure {
    fn from(error: callboard::Error) -> Self {
        let kind = match &error {
            callboard::Error::Unreachable { .. } => Kind::Unreachable,
            callboard::Error::Timeout { .. } | callboard::Error::NotLocked { .. } => Kind::TimedOut,
            callboard::Error::LockConflict { .. } => Kind::Conflict,
            callboard::Error::Config { .. } => Kind::Usage,
            callboard::Error::Status { status, .. } => kind_of(*status),
            _ => Kind::Failed,
        };
        let mut failure = Self::caused_by(kind, String::new(), &error);
        failure.text = failure.causes.remove(0);
        match kind {
            Kind::Unreachable => failure.hint(
                "start an agent, or set its address with -http-addr or CONSUL_HTTP_ADDR; \
                 `callboard doctor` examines the connection",
            ),
            _ => failure,
        }
    }
}

impl From<ProgramError> for Failure {
    fn from(error: ProgramError) -> Self {
        match &error {
            ProgramError::Nothing => Self::usage(error.to_string()),
            ProgramError::Start(_) | ProgramError::Read(_) | ProgramError::Wait(_) => {
                Self::caused_by(Kind::Failed, "Error running handler", &error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_exit_code_and_consul_uses_only_one() {
        let kinds = [
            (Kind::Failed, 1),
            (Kind::Usage, 2),
            (Kind::NotFound, 3),
            (Kind::Denied, 4),
            (Kind::Conflict, 5),
            (Kind::Unreachable, 6),
            (Kind::TimedOut, 7),
            (Kind::Partial, 9),
        ];
        for (kind, code) in kinds {
            assert_eq!(
                (kind.code(ExitCodes::Own), kind.code(ExitCodes::Consul)),
                (code, 1),
                "{kind:?}"
            );
        }
        for (status, kind) in [
            (404, Kind::NotFound),
            (403, Kind::Denied),
            (409, Kind::Conflict),
            (500, Kind::Failed),
        ] {
            assert_eq!(kind_of(StatusCode::from_u16(status).unwrap()), kind);
        }
    }
}
