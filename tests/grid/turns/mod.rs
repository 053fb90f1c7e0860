//! Turns on a grid of three nodes. They are finished by the next leader, refused if they would wait for
//! themselves, stored if no program can finish them, and shown while they wait. Appends to long lists are as
//! fast as to short ones.

mod call_cycles;
mod cancel;
mod equal_requests;
mod gate;
mod long_lists;
mod origins;
mod other_ways;
mod recorded_turns;
mod reentrant;
mod reentrant_deaths;
mod rings;
mod stuck;
mod waits;
mod whereabouts;
