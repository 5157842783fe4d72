//! What a request needs.

/// The method, the path and the body of a request, and what it needs.
pub(crate) type Row = (&'static str, &'static str, &'static str, Needs);

/// The permission that a request needs, and the response without it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Needs {
    /// No permission; the token is not checked.
    Nothing,
    /// No permission, but an unknown token is refused.
    KnownToken,
    /// A read permission; without it, 403 with its name.
    Read(&'static str),
    /// A write permission; without it, 403 with its name.
    Write(&'static str),
    /// As `Read`, but the request is invalid and fails for an allowed caller, too.
    ReadInvalid(&'static str),
    /// As `Write`, but the request is invalid and fails for an allowed caller, too.
    WriteInvalid(&'static str),
    /// A write permission inside a transaction; without it, 409 with its name.
    Transaction(&'static str),
    /// A permission that is tested only without it: an allowed request would never end, or would
    /// stop the node.
    DeniedOnly(&'static str),
    /// A read permission for each row: the response contains the first text and must not contain
    /// the second.
    Rows(&'static str, &'static str),
}

impl Needs {
    /// The text in the column "Needs".
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Nothing => "nothing".to_owned(),
            Self::KnownToken => "no permission, but a known token or none".to_owned(),
            Self::Write("on \"") => {
                "'service:write' on the old and the new service name".to_owned()
            }
            Self::Read(right)
            | Self::Write(right)
            | Self::ReadInvalid(right)
            | Self::WriteInvalid(right)
            | Self::Transaction(right)
            | Self::DeniedOnly(right) => right.replace('\\', ""),
            Self::Rows("[]", _) => {
                "read permission for each row; no row is readable here".to_owned()
            }
            Self::Rows(shown, hidden) => {
                format!("read permission for each row: {shown} is readable, {hidden} is not")
            }
        }
    }
}
