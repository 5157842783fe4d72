//! The endpoints of a snapshot in the order of identities, which is the same for all clients.

use std::sync::Arc;

use super::chunk::{Chunks, Member};

/// Views the endpoints of a snapshot in the order of identities.
#[derive(Clone, Copy)]
pub struct Members<'a> {
    pub(super) order: &'a [u32],
    pub(super) chunks: &'a Chunks,
}

impl<'a> Members<'a> {
    /// Returns their number.
    #[must_use]
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Reports whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Returns the first endpoint.
    #[must_use]
    pub fn first(&self) -> Option<&'a Arc<Member>> {
        self.get(0)
    }

    /// Returns the endpoint at a rank in that order.
    #[must_use]
    pub fn get(&self, rank: usize) -> Option<&'a Arc<Member>> {
        self.order
            .get(rank)
            .and_then(|at| self.chunks.get(*at as usize))
    }

    /// Iterates in that order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &'a Arc<Member>> + use<'a> {
        let Self { order, chunks } = *self;
        order.iter().filter_map(|at| chunks.get(*at as usize))
    }
}

impl<'a> IntoIterator for Members<'a> {
    type Item = &'a Arc<Member>;
    type IntoIter = Box<dyn Iterator<Item = Self::Item> + 'a>;

    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.iter())
    }
}
