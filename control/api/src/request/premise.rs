//! Writes with a condition that Consul's API does not have: `?cas` for access control, and
//! `?if-unchanged` where a write concerns several rows.

use callboard_proto::Index;
use callboard_proto::api::query::Consistency;
use callboard_registry::{Command, Conditional, ConditionalWrite, Note, Outcome, Premise};

use crate::request::call::Call;
use crate::response::reply::Failure;

impl Call<'_> {
    /// The premise that `?cas` states, if the request has it.
    pub(crate) fn cas(
        &self,
        premise: impl FnOnce(Index) -> Premise,
    ) -> Result<Option<Premise>, Failure> {
        Ok(self.index_parameter("cas")?.map(premise))
    }

    /// The premise that `?if-unchanged` states, if the request has it.
    pub(crate) fn if_unchanged(
        &self,
        premise: impl FnOnce(Index) -> Premise,
    ) -> Result<Option<Premise>, Failure> {
        Ok(self.index_parameter("if-unchanged")?.map(premise))
    }

    /// Writes in one step with the test of the premise, and fails with a conflict if that is false.
    pub(crate) async fn propose_if(
        &self,
        premise: Option<Premise>,
        write: ConditionalWrite,
        note: Option<Note>,
    ) -> Result<Outcome, Failure> {
        if let Some(premise) = &premise {
            let command = Command::If(Box::new(Conditional {
                premise: premise.clone(),
                write: write.clone(),
            }));
            if self.api.cluster.is_read_by_all(&command) {
                return match self.propose(command.with_note(note)).await? {
                    Outcome::Conflict => Err(changed()),
                    outcome => Ok(outcome),
                };
            }
        }

        // During an upgrade, a server may not know the command yet.
        self.require(premise).await?;
        Ok(self.propose(Command::from(write).with_note(note)).await?)
    }

    /// Tests a premise at the leader's state, before a write that cannot carry it.
    pub(crate) async fn require(&self, premise: Option<Premise>) -> Result<(), Failure> {
        let Some(premise) = premise else {
            return Ok(());
        };
        let view = self.api.cluster.query(Consistency::Leader).await?;
        if view.registry.holds(&premise) {
            Ok(())
        } else {
            Err(changed())
        }
    }
}

/// The response to a write whose condition is not met.
pub(crate) fn changed() -> Failure {
    Failure::Conflict("it was changed meanwhile; nothing was written".to_owned())
}
