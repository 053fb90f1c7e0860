//! Binds the ids of clients' messages to their identities. See docs/internals/adr/0075-keys-per-caller.md.

use afdg_types::{AgentRef, MessageId, access::ANONYMOUS};
use aws_lc_rs::digest::{Context, SHA256};

/// Returns the id of `caller`'s own messages to `agent` with the idempotency key of `shared`. All anonymous clients are one
/// caller.
pub fn own_id(shared: MessageId, agent: &AgentRef, caller: Option<&str>) -> MessageId {
    MessageId::of_caller(shared, identity_hash(shared, agent, caller.unwrap_or(ANONYMOUS)))
}

/// Returns 128 bits of the SHA-256 hash of the arguments. Ids with this hash are stored, so it must never change.
pub fn identity_hash(id: MessageId, agent: &AgentRef, caller: &str) -> u128 {
    let mut hasher = Context::new(&SHA256);
    // No agent's name contains the byte 0.
    for part in [id.as_bytes(), agent.as_str().as_bytes(), &[0], caller.as_bytes()] {
        hasher.update(part);
    }
    let mut hash = [0; 16];
    hash.copy_from_slice(&hasher.finish().as_ref()[..16]);
    u128::from_be_bytes(hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::MessageIdKind;

    #[test]
    fn a_callers_own_id_never_changes_and_is_no_shared_id() {
        let agent: AgentRef = "bank.v1.Account/alice".parse().unwrap();
        let shared = MessageId::from_idempotency_key(&agent, "order-1");
        let own = own_id(shared, &agent, Some("jwt:ann"));
        assert_eq!(own.to_string(), "a53817a3-9805-511f-98c9-122976f2d420");
        assert_eq!(own_id(shared, &agent, None).to_string(), "a53817a3-7fbc-5419-88ea-608b0153c681");
        assert_eq!((own.kind(), own.is_shared(), shared.is_shared()), (MessageIdKind::Keyed, false, true));
        assert_eq!(own.to_string().parse(), Ok(own));
    }
}
