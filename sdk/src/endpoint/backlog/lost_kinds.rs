//! The kinds of calls that were lost in the queue of an endpoint. Only those may be refused.
//!
//! Another route may not pass that queue at all, and another client may wait longer. So each kind
//! needs a lost call of its own, which also shows how long its callers wait.

use crate::endpoint::clients::ClientId;

/// When more clients than this have lost calls of a route, the route's other clients count as like
/// them. So a few clients that abandon their calls cannot shut out the others.
const CLIENTS_MAX: usize = 4;
/// The maximum number of kinds. Calls of further ones are never refused.
const KINDS_MAX: usize = 256;

/// What makes calls alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CallKind {
    /// The hash of the route.
    pub(crate) route: u32,
    /// None unless a proxy makes the call for a client with an address.
    pub(crate) client: Option<ClientId>,
}

#[derive(Debug)]
pub(super) struct LostKind {
    kind: CallKind,
    /// The longest time that one of its lost calls had waited.
    pub(super) patience_us: u32,
    /// When the limit last let one of its calls pass.
    pub(super) passed_at_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct LostKinds(Vec<LostKind>);

impl LostKinds {
    /// Records a lost call.
    pub(super) fn add(&mut self, kind: CallKind, waited_us: u32, now_us: u64) {
        if let Some(lost) = self.like(kind) {
            lost.patience_us = lost.patience_us.max(waited_us);
        } else if self.0.len() < KINDS_MAX {
            self.0.push(LostKind {
                kind,
                patience_us: waited_us,
                passed_at_us: now_us,
            });
        }
    }

    /// Returns the lost kind that stands for calls of this kind.
    pub(super) fn like(&mut self, kind: CallKind) -> Option<&mut LostKind> {
        let position = self.position_of(kind)?;
        Some(&mut self.0[position])
    }

    /// Removes the lost kind that stands for calls of this kind, if a response refutes it.
    /// `is_refuted` gets its patience.
    pub(super) fn forget_if(&mut self, kind: CallKind, is_refuted: impl FnOnce(u32) -> bool) {
        if let Some(position) = self.position_of(kind)
            && is_refuted(self.0[position].patience_us)
        {
            self.0.swap_remove(position);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Finds the kind itself, or else the most patient one of a route that many clients have lost.
    fn position_of(&self, kind: CallKind) -> Option<usize> {
        if let Some(own) = self.0.iter().position(|lost| lost.kind == kind) {
            return Some(own);
        }

        let of_route = (0..self.0.len()).filter(|at| self.0[*at].kind.route == kind.route);
        if of_route.clone().count() <= CLIENTS_MAX {
            return None;
        }
        of_route.max_by_key(|at| self.0[*at].patience_us)
    }
}
