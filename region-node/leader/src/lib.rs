//! The leader's half of a region: a pure state machine that decides what happens to each message.
//!
//! [`Leadership::handle`] takes one [`Input`] and the time, changes the leader's state, and adds [`Effect`]s: replies to
//! send, turns to start, entries to append to the log. The region's task carries them out and reports their results as
//! further inputs. Then [`Leadership::do_due`] does what is due, and [`Leadership::propose`] proposes what has accumulated.
//!
//! The leader reads no clock and no rows, and does not know how messages arrive. So every rule can be tested with a
//! sequence of inputs. The replicated half of a region is [`afdg_region_machine`].
//!
//! | component | owns |
//! | --- | --- |
//! | `admission` | the checks that a new message has to pass |
//! | `load`, `pace` | messages in flight and running turns, per agent type |
//! | `lookups` | messages whose ids are being looked up |
//! | `key_ids` | the choice between the two ids of an idempotency key |
//! | `callers` | who waits for which message |
//! | `agents` | queues, running turns, uncommitted rows |
//! | `inbox`, `outbox`, `schedules` | sends on both sides, and messages that are sent at set times |
//! | `offers` | records of subscriptions that wait for room in the inbox |
//! | `suspensions` | messages whose handlers have released their agents |
//! | `transactions` | attempts, decisions, and the agents that they hold |
//! | `promise_checks` | completions of promises whose values are being checked |
//! | `partitions`, `review` | sizes and retention of topics' partitions |
//! | `compactions` | partitions that wait for compaction, or are being compacted |
//! | `cleanups` | operations that delete old rows |
//! | `reads` | read-only calls |
//! | `entries`, `window` | operations on their way into the log |
//! | `history` | recent messages, errors and rates, for operators |
//! | `leadership` | the rules that connect the components |
//!
//! [`Leadership::validate`] checks the components' counters against the state, for tests and simulators.
//!
//! `stored` contains the code that reads the rows for the leader. The region's task runs it.

mod admission;
mod agents;
mod callers;
mod cleanups;
mod compactions;
mod earlier;
mod effect;
mod entries;
mod history;
mod holdings;
mod inbox;
mod input;
mod key_ids;
mod lane;
mod leadership;
mod load;
mod lookups;
mod message;
mod miscount;
mod now;
mod offers;
mod outbox;
mod overlay;
mod pace;
mod partitions;
mod program;
mod promise_checks;
mod quota;
mod reads;
mod review;
mod schedules;
mod stored;
mod suspensions;
mod transactions;
mod window;

pub use admission::check_region;
pub use callers::check_method;
pub use compactions::Compaction;
pub use effect::{CheckPromise, Effect, Known, ReadRows, Role, StartRead, StartTurn};
pub use history::{AgentHistory, Details, Failure, Handled, History, Interval, Rates, Traffic};
pub use inbox::unfinished::UnfinishedSend;
pub use input::{
    Arrival, Attach, CallSummary, CalledParts, Caller, Cluster, Condition, Delivery, FailedDelivery, Input,
    OperatorCommand, RowsRead, RunFailure, Signal, Ticket, TurnEnd, TurnNotes, WaitingCall,
};
pub use key_ids::KeyIds;
pub use lane::LaneKey;
pub use leadership::{
    ActiveTurn, Activity, AgentState, Backlog, BlockedAgent, CYCLE_BROKEN, Leadership, LiveMessage,
    LiveMessages, LiveState, Measures, MessageView, Start, Wanted, subscribed_type, turn_of_read,
};
pub use load::NodeLoad;
pub use miscount::Miscount;
pub use now::Now;
pub use offers::{Offer, OfferedRecord};
pub use outbox::{UndeliveredSend, maybe_accepted};
pub use overlay::{Overlay, TurnNumber};
pub use pace::{QueuedHandler, RunningHandler, RunningHandlers};
pub use partitions::requested_partition;
pub use program::{Program, outline_of};
pub use review::{Review, Reviewed, awaits_trim};
pub use transactions::StoredPart;
