//! Tests of whole grids in one process. They are one program, so that the servers are linked once.

mod calls;
mod changes;
mod client;
mod decoders;
mod dependencies;
mod limits;
mod old_cluster;
mod scatter;
mod scatter_load;
mod schedules;
mod sends;
mod servers;
mod shifts;
mod subscriptions;
mod topics;
mod turns;
mod workflows;
