use afdg_agent::{Action, AgentError, AgentType, Context, RetryPolicy, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("translator.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![translator_agent(Translator)]
}

async fn ask_model(text: &str) -> Result<String, AgentError> {
    Ok(text.to_uppercase()) // In place of a request to the provider.
}

struct Translator;

#[async_trait]
impl TranslatorAgent for Translator {
    async fn translate(&self, ctx: &mut Context, request: TranslateRequest) -> Result<Text, AgentError> {
        let ask = Action::new("ask", |_| ask_model(&request.text))
            .limit(format!("model/{}", request.customer))
            .retry(RetryPolicy::attempts(3));
        Ok(Text { value: ctx.run_action(ask).await? })
    }
}
