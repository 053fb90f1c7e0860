//! Schedules in a whole grid. They ring once per due time whichever server fails, and handle missed due times
//! as configured. Operators can list and cancel them.

mod admin;
mod alarms;
mod at_once;
mod periods;
