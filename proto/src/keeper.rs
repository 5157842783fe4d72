//! The owner of a registration.

/// What keeps a row registered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Keeper {
    /// An application that names the node with `?node=`, or the registry itself. The agent of the
    /// node leaves the row alone.
    Application,
    /// The agent of its node, if there is one.
    #[default]
    Agent,
}
