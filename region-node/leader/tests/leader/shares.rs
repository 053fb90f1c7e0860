//! One caller's backlog leaves turns to other callers.
//!
//! A type has 1,024 permits. One caller's new messages get three quarters of them (768), and its backlog seven eighths
//! (896). Beyond that, 48 of its small parked sends start, or one large one.

use crate::script::effects_of;

/// Ann's call, send, timer and send from an agent.
const ANN: &str = "
    as ann
    call ann1 a1 c1
    send ann2 a2 c2
    send ann3 a3 c3 due:5000
    send ann4 a4 c4 from:ann1
";

/// Returns a line for each number, in which `#` stands for the number.
fn repeated(count: usize, line: &str) -> String {
    (0..count).map(|number| format!("{}\n", line.replace('#', &number.to_string()))).collect()
}

/// Returns the numbers of Eve's and Ann's turns that start.
fn started(of_eve: &str) -> [usize; 2] {
    let effects = effects_of(&format!("as eve\n{of_eve}{ANN}{}", repeated(60, "commit\nwait 100")));
    ["start eve", "start ann"].map(|start| effects.iter().filter(|line| line.starts_with(start)).count())
}

fn delayed(count: usize, send: &str) -> String {
    format!("{}{}", repeated(count, &format!("{send} due:100\ncommit")), repeated(20, "wait 100"))
}

#[test]
fn sends_that_fall_due_together_leave_permits() {
    assert_eq!(started(&delayed(1_100, "send eve# e# c#")), [896 + 48, 4]);
}

#[test]
fn the_sends_that_a_new_leader_finds_leave_permits() {
    let stored = repeated(1_100, "send eve# e# c# due:100\ncommit");
    assert_eq!(started(&format!("{stored}lead\n{}", repeated(20, "wait 100"))), [896 + 48, 4]);
}

#[test]
fn large_sends_leave_room_in_flight() {
    assert_eq!(started(&delayed(80, "send eve# e# c# bytes:1000000")), [14 + 1, 4]);
}

#[test]
fn the_sends_of_agents_leave_permits() {
    assert_eq!(started(&repeated(1_100, "send eve# e# c# from:other")), [896, 4]);
}

#[test]
fn calls_that_arrive_together_leave_permits() {
    assert_eq!(started(&format!("slow\n{}rows\n", repeated(1_100, "call eve# e# c#"))), [768, 4]);
}

#[test]
fn a_backlog_goes_on_when_turns_end() {
    let ended = repeated(200, "end eve# e#");
    assert_eq!(started(&format!("{}{ended}", delayed(1_000, "send eve# e# c#"))), [1_000, 4]);
}
