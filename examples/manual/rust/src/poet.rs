use afdg_agent::{
    Action, AgentError, AgentType, Chunk, Context, Cursor, Output, RetryPolicy, Updates, async_trait,
};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("poet.v1");
}

const TOKENS: Output<String> = Output::new("tokens");

pub fn types() -> Vec<AgentType> {
    vec![poet_agent(Poet)]
}

struct Poet;

#[async_trait]
impl PoetAgent for Poet {
    async fn write(&self, ctx: &mut Context, request: Topic) -> Result<Poem, AgentError> {
        let topic = request.topic.as_str();
        let compose = Action::new("compose", |attempt| async move {
            let words = ["Ode", "to", topic]; // In place of a request to a model.
            for word in words {
                attempt.emit(&TOKENS, &word.to_owned())?;
            }
            Ok(words.join(" "))
        });
        Ok(Poem { value: ctx.run_action(compose.retry(RetryPolicy::attempts(3))).await? })
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: (),
        cursor: Option<Cursor>,
    ) -> Result<Updates<Token>, AgentError> {
        let token =
            |chunk: Chunk<_>| Token { text: chunk.value, is_first: chunk.is_first, ..Token::default() };
        Updates::follow_output(ctx, &TOKENS, cursor, token).await
    }
}
