//! `Commands`: the requests of one read of a connection, as one object on their way through the
//! group. They share one reference to their input.

use kv_protocol::command::received::{Checked, Received};
use kv_protocol::command::{APPLICATION_VERSION, Error, Program};
use kv_store::keyspace::WriteBatch;

use super::operation::{Answer, Operations};
use super::{Group, RequestOptions};

pub(crate) struct Commands<L> {
    list: L,
    /// Stands for one of them after the other.
    current: Program,
}

impl<L: AsRef<[Checked]>> Operations for Commands<L> {
    type Operation = Program;

    fn len(&self) -> usize {
        self.list.as_ref().len()
    }

    #[inline(always)]
    fn get(&mut self, position: usize) -> &Program {
        if let Program::Received(received) = &mut self.current {
            received.turn_to(self.list.as_ref()[position]);
        }
        &self.current
    }

    fn payload_bytes(&self) -> usize {
        self.list.as_ref().iter().map(Checked::payload_bytes).sum()
    }

    fn prefetch(&self, write_batch: &WriteBatch<'_>, first: usize) {
        write_batch.prefetch_checked(self.list.as_ref()[first..].iter());
    }
}

impl Group {
    /// Whether this node executes every command itself: it leads, there are no shards, and all
    /// members know all commands.
    pub(crate) fn executes_all(&self) -> bool {
        self.store.routes().is_none()
            && self.understands(APPLICATION_VERSION)
            && self.leads()
            && !self.is_stopping()
    }

    /// Makes one attempt at the first commands of `list`, which have the input of `first`. They
    /// must be within the limits of a job, and scripts among them must write. Returns no answer if
    /// they need [`Group::execute`].
    ///
    /// # Errors
    /// As [`Group::execute`].
    pub(crate) fn execute_commands(
        &self,
        first: Received,
        list: &[Checked],
        options: RequestOptions,
    ) -> Result<Vec<Answer<Program>>, Error> {
        let current = Program::Received(first);
        let answers = if list.iter().any(Checked::writes) {
            let needs_lua = list.iter().any(Checked::needs_lua);
            self.write_once(Commands { list: list.to_vec(), current }, needs_lua, options)?
        } else {
            self.read_without_executor(&mut Commands { list, current }, options)?
        };
        Ok(answers.unwrap_or_default())
    }
}
