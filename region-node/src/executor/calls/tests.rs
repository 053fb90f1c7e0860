//! Tests of the calls that a turn may not make.

use super::*;
use crate::executor::testing::{caller_of, router};
use afdg_agent::host::{Reentrancy, TypeDescription};

fn program(reentrancy: Reentrancy) -> Arc<Program> {
    let (name, descriptors, methods) = ("t.T".to_owned(), Bytes::new(), Vec::new());
    let send_retry = Default::default();
    Arc::new(Program::new(&[TypeDescription {
        name,
        descriptors,
        methods,
        send_retry,
        reentrancy,
        is_eager: false,
        version: 1,
    }]))
}

fn caller(is_inner: bool) -> Caller {
    let chain = vec!["t.T/0".parse().unwrap(), "t.T/1".parse().unwrap()];
    Caller { chain, is_inner, ..caller_of(&"t.T/own".parse().unwrap()) }
}

async fn refusal(calls: &Calls, agent: &str) -> Reason {
    let error = calls.call(0, agent.parse().unwrap(), "Do", Bytes::new(), None).await.unwrap_err();
    let CallError::Grid(error) = error else { panic!("an agent answered: {error}") };
    error.reason
}

#[tokio::test]
async fn an_inner_turn_calls_nobody() {
    let calls = Calls::new(caller(true), router(), program(Reentrancy::CallChain), None);
    for agent in ["t.T/0", "t.T/own", "t.T/other"] {
        assert_eq!(refusal(&calls, agent).await, Reason::ReentrantCall, "{agent}");
    }
    assert_eq!(calls.summary(), None);
}

#[tokio::test]
async fn a_call_to_its_own_chain_is_not_sent() {
    let calls = Calls::new(caller(false), router(), program(Reentrancy::None), None);
    for agent in ["t.T/0", "t.T/1", "t.T/own"] {
        assert_eq!(refusal(&calls, agent).await, Reason::CallCycle, "{agent}");
    }
    assert_eq!(calls.summary(), None);
}
