//! Lets the host check a value for a promise with a label, before the leader proposes the completion.

use super::hosted::Hosted;
use crate::executor::threads::HandlerThreads;
use afdg_agent::host::AgentHost;
use afdg_region_leader::CheckPromise;
use afdg_types::{GridError, Reason};
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::timeout};

/// A decoder's message may quote the whole value, so a longer one is cut.
const MESSAGE_CHARS_MAX: usize = 500;

/// Returns the error for the sender of a value that the promise's handler could not decode.
pub async fn check(hosted: &Hosted, check: CheckPromise) -> Result<(), GridError> {
    let release = hosted.release_for((check.agent.agent_type(), check.version), false).await?;
    check_on(hosted.host_of(release.as_deref()), hosted.handler_threads.clone(), check).await
}

async fn check_on(
    host: Arc<dyn AgentHost>,
    threads: HandlerThreads,
    check: CheckPromise,
) -> Result<(), GridError> {
    let (label, time_ms_max, agent) = (check.label.clone(), check.time_ms_max, check.agent.clone());
    let decode = Box::pin(async move {
        host.check_promise(check.agent.agent_type(), check.version, &check.label, &check.value).await
    });
    // The decoder is the program's code. On a task of its own, it may panic or block its thread.
    let mut task = JoinSet::new();
    task.spawn(async move { threads.run(agent.agent_type(), decode).await });
    let why = match timeout(Duration::from_millis(time_ms_max), task.join_next()).await {
        Ok(Some(Ok(Ok(())))) => return Ok(()),
        Ok(Some(Ok(Err(message)))) => message.chars().take(MESSAGE_CHARS_MAX).collect(),
        Ok(Some(Err(_)) | None) => "its decoder has panicked".to_owned(),
        Err(_) => {
            let text = format!(
                "decoding the value for the promise '{label}' took more than {time_ms_max} ms; the promise remains open"
            );
            return Err(GridError::new(Reason::HandlerTimedOut, text));
        }
    };
    let text = format!("the value does not fit the promise '{label}': {why}; the promise remains open");
    Err(GridError::malformed("value_json", text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_agent::host::{Turn, TurnFailure, TurnOutput, TurnView, TypeDescription};
    use afdg_runtime::ServingThreads;
    use afdg_types::MessageId;

    /// Does what the value says.
    struct Host;

    #[async_trait::async_trait]
    impl AgentHost for Host {
        fn types(&self) -> Vec<TypeDescription> {
            Vec::new()
        }

        async fn run(&self, _: Turn, _: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
            Err(TurnFailure::Abandoned)
        }

        async fn check_promise(&self, _: &str, _: Option<u32>, _: &str, value: &[u8]) -> Result<(), String> {
            match value {
                b"good" => Ok(()),
                b"panic" => panic!("the decoder has a defect"),
                b"slow" => std::future::pending().await,
                _ => Err("missing field `cents`".to_owned()),
            }
        }
    }

    async fn checked(value: &'static str) -> Result<(), GridError> {
        let check = CheckPromise {
            completion: MessageId::from_router(1, 1),
            agent: "t.T/a".parse().unwrap(),
            version: None,
            label: "payment".to_owned(),
            value: value.into(),
            time_ms_max: 1_000,
        };
        let threads = HandlerThreads::new(
            Arc::new(ServingThreads::here()),
            Arc::new(afdg_runtime::TokioBlocking),
            ["t.T"].into_iter(),
        );
        check_on(Arc::new(Host), threads, check).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_value_is_refused_unless_its_decoder_accepts_it() {
        assert_eq!(checked("good").await, Ok(()));
        let text =
            "the value does not fit the promise 'payment': missing field `cents`; the promise remains open";
        assert_eq!(checked("{}").await, Err(GridError::malformed("value_json", text)));
        assert!(checked("panic").await.unwrap_err().message.contains("its decoder has panicked"));
        assert_eq!(checked("slow").await.unwrap_err().reason, Reason::HandlerTimedOut);
    }
}
