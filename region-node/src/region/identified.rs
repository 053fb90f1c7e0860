//! Binds an arriving message to its client's identity. See docs/internals/adr/0075-keys-per-caller.md.
//!
//! The node does this and not the extension, so that it also happens for extensions of the last release.

use super::ReplyTo;
use afdg_region_leader::KeyIds;
use afdg_region_machine::table::replies;
use afdg_router::{Router, identity_hash, own_id};
use afdg_types::{AgentRef, Feature, MessageId, MessageIdKind, Origin};

/// The ids of an arriving message, or of the message that an attach names.
pub struct Identified {
    pub message_id: MessageId,
    pub key_ids: Option<KeyIds<ReplyTo>>,
    /// Present for a message without an idempotency key whose client has an identity.
    pub identity_hash: Option<u128>,
}

impl Identified {
    pub fn new(
        router: &Router,
        agent: &AgentRef,
        id: MessageId,
        origin: &Origin,
        reply_to: &mut ReplyTo,
    ) -> Self {
        let is_per_caller = || router.routes().has(Feature::KeysPerCaller);
        if id.is_shared() {
            let own = own_id(id, agent, origin.caller());
            let message_id = if is_per_caller() { own } else { id };
            reply_to.set_message_id(message_id);
            let key_ids = Some(KeyIds { own, shared: id, report: ReplyTo::set_message_id });
            return Self { message_id, key_ids, identity_hash: None };
        }
        let caller = origin.caller().filter(|_| id.kind() == MessageIdKind::Router && is_per_caller());
        Self {
            message_id: id,
            key_ids: None,
            identity_hash: caller.map(|caller| identity_hash(id, agent, caller)),
        }
    }

    /// Returns the digest that is stored with the message.
    pub fn digest(&self, digest: u128) -> u128 {
        self.identity_hash.map_or(digest, |hash| replies::digest_with_identity(digest, hash))
    }
}
