//! The invariants that a simulation checks, one per file.
//!
//! Election safety, log matching, leader completeness and state machine safety are Raft's, as stated in its
//! paper (Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm, figure 3). The paper's
//! fifth property, leader append-only, is part of log matching here: a leader that rewrote its log would
//! append a different entry at a known index and term.

pub mod answers;
pub mod definitions;
pub mod election_safety;
pub mod finished_messages;
pub mod leader_completeness;
pub mod log_matching;
pub mod moves;
pub mod progress;
pub mod read_costs;
pub mod second_machine;
pub mod segment_files;
pub mod slot_owners;
pub mod state_machine_safety;
pub mod two_phases;
pub mod unowned_rows;
pub mod valid_rows;
