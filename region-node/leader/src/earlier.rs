//! Recognizes the digests of requests that earlier releases have stored with replies and waiting messages.

use crate::input::Arrival;
use afdg_region_machine::table::replies;
use afdg_types::MessageIdKind;

/// Returns `true` if `known` is a digest that an earlier release may have given this request.
pub(crate) fn is_digest_of<R>(known: u128, arrival: &Arrival<R>) -> bool {
    // Only one of two attempts has an identity if the cluster was upgraded between them.
    let differs_in_identity = arrival.message_id.kind() == MessageIdKind::Router
        && replies::has_identity(known) != replies::has_identity(arrival.digest);
    // Format version 0 has recorded the digests of requests as they were encoded, not of their canonical form.
    differs_in_identity || known == replies::digest(&arrival.agent, &arrival.method, &arrival.request)
}
