//! The types that can be the key of a call.

use super::hash;

/// A key for a hash policy: text, bytes or an integer. An integer counts as its decimal text, so
/// `7` goes to the same endpoint as a header with the value `7` does in a sidecar.
///
/// The compiler infers the parameter. Without it, the two kinds of implementation would conflict.
pub trait Key<const IS_INTEGER: bool> {
    /// Returns the hash of the key: see [`hash::key`].
    fn key_hash(&self) -> u64;
}

impl<T: AsRef<[u8]>> Key<false> for T {
    fn key_hash(&self) -> u64 {
        hash::key(self.as_ref())
    }
}

macro_rules! integer_keys {
    ($($integer:ty),*) => {$(
        impl Key<true> for $integer {
            fn key_hash(&self) -> u64 {
                hash::key(self.to_string().as_bytes())
            }
        }
    )*};
}

integer_keys!(
    u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize
);
