//! `CLIENT LIST`, `KILL`, `UNBLOCK`, `PAUSE` and `UNPAUSE`: for this node on the cluster port, and for all nodes on the any-key
//! port.

use scatterhoard_command::{ClientFilter, ClientMatch, CommandError, UnblockMode};
use scatterhoard_resp::Encoder;

use super::{ConnectionState, NextAction};
use crate::server::clients::fan_out::{self, Affected};
use crate::server::clients::message::{Action, ClientsRequest, Condition};
use crate::server::errors::ErrorReply;
use crate::server::execute::reply_size::fits;

/// The two forms of `CLIENT KILL`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KillForm {
    /// The reply is `OK` or an error.
    Address,
    /// The reply is a count.
    Filters { skip_me: bool },
}

impl ConnectionState {
    pub(super) async fn list_clients(&self, filter: &ClientFilter, out: &mut Vec<u8>) {
        let conditions = Condition::of_list(filter).into_iter().collect();
        let Some(by_id) = Box::pin(fan_out::list(&self.core, self.scope(), conditions)).await
        else {
            return self.reject(&ErrorReply::ReplyTooBig, out);
        };
        let lines: Vec<_> = match filter {
            ClientFilter::Ids(ids) => ids.iter().filter_map(|id| by_id.get(id)).collect(),
            ClientFilter::All | ClientFilter::Kind(_) => by_id.values().collect(),
        };
        let bytes: usize = lines.iter().map(|line| line.len() + 1).sum();
        if !fits(bytes) {
            return self.reject(&ErrorReply::ReplyTooBig, out);
        }
        let text: String = lines.into_iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        Encoder::new(out, self.protocol).verbatim(&text);
    }

    /// Closes other sessions immediately, and this session after its reply.
    pub(super) async fn kill_clients(
        &self,
        filters: &[ClientMatch<'_>],
        form: KillForm,
        reply: &mut Encoder<'_>,
    ) -> NextAction {
        for filter in filters {
            if let ClientMatch::User(user) = filter
                && self.core.shared.users.table().get(user).is_none()
            {
                self.put_error(reply, &CommandError::no_such_user(user));
                return NextAction::Continue;
            }
        }
        let conditions = filters.iter().map(Condition::of_kill).collect();
        let mut request = ClientsRequest { action: Action::Kill, conditions };
        let kills_self =
            form != KillForm::Filters { skip_me: true } && request.matches(&self.client);
        request.conditions.push(Condition::OtherThan(self.client.id));
        let mut affected = Box::pin(fan_out::apply(&self.core, self.scope(), &request)).await;
        affected.clients_count += u64::from(kills_self);
        match (complete_count(&request, &affected), form) {
            (Err(text), _) => self.put_error_text(reply, &text),
            (Ok(0), KillForm::Address) => self.put_error(reply, &CommandError::NoSuchClient),
            (Ok(_), KillForm::Address) => reply.ok(),
            (Ok(count), KillForm::Filters { .. }) => reply.integer(count),
        }
        if kills_self { NextAction::Close } else { NextAction::Continue }
    }

    pub(super) async fn unblock_client(&self, id: u64, mode: UnblockMode, reply: &mut Encoder<'_>) {
        let action = Action::Unblock { with_error: mode == UnblockMode::Error };
        let request = ClientsRequest { action, conditions: vec![Condition::Ids(vec![id])] };
        let affected = Box::pin(fan_out::apply(&self.core, self.scope(), &request)).await;
        match complete_count(&request, &affected) {
            Ok(count) => reply.integer(count),
            Err(text) => self.put_error_text(reply, &text),
        }
    }

    /// Begins or ends a pause.
    pub(super) async fn change_pause(&self, action: Action, reply: &mut Encoder<'_>) {
        let request = ClientsRequest { action, conditions: Vec::new() };
        let silent =
            Box::pin(fan_out::apply(&self.core, self.scope(), &request)).await.silent_members;
        if silent.is_empty() {
            return reply.ok();
        }
        let text = format!(
            "no answer from node {}, whose clients may be unaffected (those of all other nodes are affected); see \
             `hoard status`, and try again",
            silent.join(", ")
        );
        self.put_error_text(reply, &text);
    }
}

/// The number of affected clients, or the text of an error if a matching client may have been missed.
fn complete_count(request: &ClientsRequest, affected: &Affected) -> Result<i64, String> {
    let Affected { clients_count, silent_members } = affected;
    if silent_members.is_empty() || *clients_count > 0 && request.names_one_client() {
        return Ok(*clients_count as i64);
    }
    Err(format!(
        "no answer from node {}, whose clients may be unaffected (affected on other nodes: {clients_count}); see \
         `hoard status`, and try again",
        silent_members.join(", ")
    ))
}
