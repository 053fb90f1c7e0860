//! `afdg.admin.v1.DeadLetters`: lists and settles dead letters and stuck turns through the leaders
//! of their regions.

use crate::{
    access::signed,
    admin::{
        cluster::time_for,
        region_questions::{Position, bounded, items_in, listing, slots_of},
        senders::name_partitions,
    },
};
use afdg_catalog_client::CatalogClient;
use afdg_proto::{
    pb::{
        admin::{
            DeadLetter, DeadLetterFilter, ListDeadLettersRequest, ListDeadLettersResponse, MadeCall,
            SettleDeadLettersRequest, SettleDeadLettersResponse, dead_letters_server::DeadLetters,
            settle_dead_letters_request::Action,
        },
        internal::{self, DeadLetterAddress, RecordActionRequest, record_action_request},
    },
    shifts::slots_to_wire,
    status::of_call_error,
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_slot_leader, change_slots};
use afdg_types::{
    AgentRef, CallError, GridError, MessageId, Reason, RegionId, Slot, SlotSet, limits::LIST_DEAD_LETTERS_MAX,
};
use futures::StreamExt;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const PAGE_SIZE_DEFAULT: u32 = 100;

pub(crate) struct DeadLettersAdmin {
    pub(crate) catalog: CatalogClient,
    pub(crate) router: Router,
}

#[tonic::async_trait]
impl DeadLetters for DeadLettersAdmin {
    async fn list_dead_letters(
        &self,
        request: Request<ListDeadLettersRequest>,
    ) -> Result<Response<ListDeadLettersResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let response = self.list(request.into_inner(), until).await;
        let mut response = response.map_err(|error| of_call_error(&error, ""))?;
        let senders = response.letters.iter_mut().map(|letter| &mut letter.sender);
        name_partitions(&self.router.routes().topics, senders);
        Ok(Response::new(response))
    }

    async fn settle_dead_letters(
        &self,
        request: Request<SettleDeadLettersRequest>,
    ) -> Result<Response<SettleDeadLettersResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let request = signed(request, |request| &mut request.actor);
        let response = self.settle(request, until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }
}

impl DeadLettersAdmin {
    async fn list(
        &self,
        request: ListDeadLettersRequest,
        until: Instant,
    ) -> Result<ListDeadLettersResponse, CallError> {
        if !request.name.is_empty() {
            return self.named(&request.name, until).await;
        }
        let wanted = bounded("page_size", request.page_size, PAGE_SIZE_DEFAULT, LIST_DEAD_LETTERS_MAX)?;
        let (filter, stuck) = (request.filter.unwrap_or_default(), request.stuck);
        let ask = |node: RegionClient, time, region: RegionId, Position { slot, after: from }, limit| {
            let (filter, first_slot) = (filter.clone(), Some(slot.0.into()));
            async move {
                let ask = internal::ListDeadLettersRequest {
                    region: region.0,
                    from,
                    limit,
                    only: None,
                    stuck,
                    first_slot,
                };
                let mut page = node.list_dead_letters(ask, time).await?;
                // Enforces the limit even if the node returns more.
                page.letters.truncate(limit as usize);
                let letters = page.letters.into_iter().map(shown).filter(|letter| fits(&filter, letter));
                Ok((letters.collect(), page.next, page.next_slot))
            }
        };
        let (letters, next_page_token) =
            listing(&self.router, &request.page_token, wanted, until, ask).await?;
        Ok(ListDeadLettersResponse { letters, next_page_token })
    }

    async fn settle(
        &self,
        request: SettleDeadLettersRequest,
        until: Instant,
    ) -> Result<SettleDeadLettersResponse, CallError> {
        let retry = match request.action() {
            Action::Retry => true,
            Action::Drop => false,
            Action::Unspecified => {
                return Err(invalid("action", "the action is missing: retry or drop").into());
            }
        };
        if request.names.len() > LIST_DEAD_LETTERS_MAX as usize {
            let text =
                format!("{} dead letters are more than {LIST_DEAD_LETTERS_MAX} at once", request.names.len());
            return Err(invalid("names", &text).into());
        }
        let (mut letters, mut stuck) = (Vec::new(), 0);
        for name in &request.names {
            let (agent, address) = parse_name(name)?;
            stuck += usize::from(!address.stuck.is_empty());
            letters.push((Slot::of(&agent), address));
        }
        if stuck != 0 && stuck != request.names.len() {
            let text = "the names are of dead letters and of stuck turns; settle one kind at a time";
            return Err(invalid("names", text).into());
        }
        self.record(&request, retry, stuck > 0, until).await?;
        let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
            let (letters, slots) = (items_in(&letters, &slots), slots_to_wire(&slots));
            let ask = internal::SettleDeadLettersRequest { region: region.0, letters, retry, slots };
            async move { node.settle_dead_letters(ask, time).await }
        };
        let (mut parts, mut settled) = (change_slots(&self.router, &slots_of(&letters), until, &ask), 0);
        while let Some(part) = parts.next().await {
            settled += part.answer?.1.settled;
        }
        Ok(SettleDeadLettersResponse { settled })
    }
}

impl DeadLettersAdmin {
    /// Returns the dead letter or stuck turn with this name, if it exists.
    async fn named(&self, name: &str, until: Instant) -> Result<ListDeadLettersResponse, CallError> {
        let (agent, only) = parse_name(name)?;
        let slot = Slot::of(&agent);
        let ask = |node: RegionClient, time, region: RegionId| {
            let (only, first_slot) = (Some(only.clone()), Some(slot.0.into()));
            let ask =
                internal::ListDeadLettersRequest { region: region.0, only, first_slot, ..Default::default() };
            async move { node.list_dead_letters(ask, time).await }
        };
        let page = ask_slot_leader(&self.router, slot, until, ask).await?.answer;
        let letters = page.letters.into_iter().take(1).map(shown).collect();
        Ok(ListDeadLettersResponse { letters, next_page_token: String::new() })
    }

    /// Writes the request to the audit log. This comes first, so that nothing is settled without a record.
    async fn record(
        &self,
        request: &SettleDeadLettersRequest,
        retry: bool,
        stuck: bool,
        until: Instant,
    ) -> Result<(), GridError> {
        let Some(first) = request.names.first().cloned() else { return Ok(()) };
        let filter = request.filter.as_ref().map(in_words).unwrap_or_default();
        let action = match (stuck, retry) {
            (false, true) => record_action_request::Action::RetryDeadLetters,
            (false, false) => record_action_request::Action::DropDeadLetters,
            (true, true) => record_action_request::Action::RetryStuckTurns,
            (true, false) => record_action_request::Action::AbandonStuckTurns,
        };
        let record = RecordActionRequest {
            actor: request.actor.clone(),
            reason: request.reason.clone(),
            action: action.into(),
            count: request.names.len() as u32,
            first,
            filter,
            command: request.command,
        };
        self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await
    }
}

/// Describes a filter, such as `type bank.v1.Account, reason HANDLER_PANICKED`. An empty filter is `all`.
fn in_words(filter: &DeadLetterFilter) -> String {
    let DeadLetterFilter { agent, r#type, method, reason } = filter;
    let parts = [("agent", agent), ("type", r#type), ("method", method), ("reason", reason)];
    let given = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let words: Vec<String> = given.map(|(name, value)| format!("{name} {value}")).collect();
    if words.is_empty() { "all".to_owned() } else { words.join(", ") }
}

fn invalid(field: &str, text: &str) -> GridError {
    GridError::new(Reason::InvalidRequest, text).with("field", field)
}

/// Returns the name of a dead letter, such as `17@bank.v1.Account/alice`. The number comes first, because a
/// key can contain an `@`. The name of a stuck turn contains its message id instead of a number.
fn name(agent: &str, number: impl std::fmt::Display) -> String {
    format!("{number}@{agent}")
}

fn parse_name(name: &str) -> Result<(AgentRef, DeadLetterAddress), GridError> {
    let parsed = name.split_once('@').and_then(|(first, agent)| {
        let agent: AgentRef = agent.parse().ok()?;
        let mut address = DeadLetterAddress { agent: agent.to_string(), ..DeadLetterAddress::default() };
        match first.parse() {
            Ok(number) => address.number = number,
            Err(_) => address.stuck = first.parse::<MessageId>().ok()?.as_bytes().to_vec().into(),
        }
        Some((agent, address))
    });
    parsed.ok_or_else(|| {
        let shown = name.chars().take(80).collect::<String>().escape_debug().to_string();
        invalid(
            "names",
            &format!(
                "'{shown}' names no dead letter and no stuck turn; names are as listed, such as \
                 17@bank.v1.Account/alice"
            ),
        )
    })
}

fn shown(letter: internal::DeadLetter) -> DeadLetter {
    let id = |bytes: &[u8]| MessageId::from_bytes(bytes).map(|id| id.to_string()).unwrap_or_default();
    let message_id = id(&letter.message_id);
    let calls = letter.calls.into_iter().map(|call| MadeCall {
        callee: call.callee,
        method: call.method,
        message_id: id(&call.message_id),
        end: call.end,
    });
    DeadLetter {
        name: match letter.stuck {
            true => name(&letter.agent, &message_id),
            false => name(&letter.agent, letter.number),
        },
        agent: letter.to,
        method: letter.method,
        sender: letter.from,
        message_id,
        request: letter.request,
        attempts: letter.attempts,
        sent_ms: letter.sent_ms,
        died_ms: letter.died_ms,
        reason: letter.reason,
        error: letter.error,
        undelivered: letter.undelivered,
        calls: calls.collect(),
        more_calls: letter.more_calls,
        stuck: letter.stuck,
        record: letter.record,
    }
}

fn fits(filter: &DeadLetterFilter, letter: &DeadLetter) -> bool {
    let agent_type = letter.agent.split('/').next().unwrap_or_default();
    let fit = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
    fit(&filter.agent, &letter.agent)
        && fit(&filter.r#type, agent_type)
        && fit(&filter.method, &letter.method)
        && fit(&filter.reason, &letter.reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_read_back_and_others_are_refused() {
        let agent: AgentRef = "bank.v1.Account/a@b 1".parse().unwrap();
        let address = DeadLetterAddress { agent: agent.to_string(), number: 17, ..Default::default() };
        assert_eq!(parse_name(&name(agent.as_str(), 17)), Ok((agent.clone(), address)));
        let id = MessageId::from_router(1, 1);
        let stuck = id.as_bytes().to_vec().into();
        let address = DeadLetterAddress { agent: agent.to_string(), number: 0, stuck };
        assert_eq!(parse_name(&name(agent.as_str(), id)), Ok((agent, address)));
        for bad in ["", "17", "@bank.v1.Account/a", "x@bank.v1.Account/a", "17@Account", "17@"] {
            assert_eq!(parse_name(bad).unwrap_err().reason, Reason::InvalidRequest, "{bad}");
        }
    }

    #[test]
    fn a_filter_fits_what_it_names() {
        let letter = DeadLetter {
            agent: "bank.v1.Account/alice".to_owned(),
            method: "Deposit".to_owned(),
            reason: "HANDLER_PANICKED".to_owned(),
            ..DeadLetter::default()
        };
        let filter = |agent: &str, agent_type: &str, method: &str, reason: &str| DeadLetterFilter {
            agent: agent.to_owned(),
            r#type: agent_type.to_owned(),
            method: method.to_owned(),
            reason: reason.to_owned(),
        };
        assert!(fits(&DeadLetterFilter::default(), &letter));
        assert!(fits(
            &filter("bank.v1.Account/alice", "bank.v1.Account", "Deposit", "HANDLER_PANICKED"),
            &letter
        ));
        assert!(!fits(&filter("bank.v1.Account/bob", "", "", ""), &letter));
        assert!(!fits(&filter("", "bank.v1", "", ""), &letter));
        assert!(!fits(&filter("", "", "Withdraw", ""), &letter));
        assert!(!fits(&filter("", "", "", "OTHER"), &letter));
        assert_eq!(in_words(&filter("", "bank.v1.Account", "", "X")), "type bank.v1.Account, reason X");
        assert_eq!(in_words(&DeadLetterFilter::default()), "all");
    }
}
