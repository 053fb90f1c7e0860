//! Tests of the layers between openraft and the disk: byte layouts, log and state machine.

mod codec;
mod codec_frozen;
mod damage;
mod full_disks;
mod group;
mod leaving;
mod log_store;
mod old_copies;
mod openraft_suite;
mod order;
mod random;
mod running;
mod segment_copies;
mod segment_files;
mod server;
mod state_machine;
mod transfer;
