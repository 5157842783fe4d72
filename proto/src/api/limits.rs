//! The limits of fields that several requests share. Lengths are in bytes.

/// The longest address.
pub const ADDRESS_MAX: usize = 512;
/// The maximum number of tagged addresses of a node.
pub const ADDRESSES_MAX: usize = 64;
/// The longest path of a socket.
pub const TAG_MAX: usize = 1024;
/// The longest free text: a tag, notes, output, body, an argument, the settings of a proxy.
pub const TEXT_MAX: usize = 64 * 1024;
/// The maximum number of arguments of a script.
pub const ARGUMENTS_MAX: usize = 256;
/// The maximum number of pairs of metadata.
pub const META_PAIRS_MAX: usize = 64;
/// The longest key of metadata or of a tagged address.
pub const META_KEY_MAX: usize = 128;
/// The longest value of metadata.
pub const META_VALUE_MAX: usize = 512;
