//! The commands `follow` and `fetch`.

use super::commands::{CommandError, bound, read_call, response_payload, unknown_handle};
use afdg_agent::{
    StreamCall,
    encoded::Encoded,
    prost::encoding,
    testing::{TestGrid, TestStream},
};
use afdg_worker_api::{
    Api, Protos,
    wire::{Reader, Writer},
};

/// The streams that a test has opened.
pub(super) struct Streams {
    protos: Protos,
    /// Each stream with the index of its method.
    open: Vec<(usize, TestStream<Encoded>)>,
}

impl Streams {
    pub(super) fn new(protos: Protos) -> Self {
        Self { protos, open: Vec::new() }
    }

    pub(super) fn follow(
        &mut self,
        grid: &TestGrid,
        api: &Api,
        input: &mut Reader,
        out: &mut Writer,
    ) -> Result<(), CommandError> {
        let (index, call) = read_call(api, input)?;
        let method = bound(api, index)?;
        if !method.streams {
            let text = format!("the method {} does not stream; call it instead", method.name);
            return Err(CommandError::malformed(text));
        }
        let call = StreamCall::new(call).after(input.optional(Reader::text)?.unwrap_or_default());
        out.unsigned(self.open.len() as u64);
        self.open.push((index, grid.follow(call)));
        Ok(())
    }

    pub(super) async fn fetch(
        &mut self,
        api: &Api,
        input: &mut Reader<'_>,
        out: &mut Writer,
    ) -> Result<(), CommandError> {
        let (method, stream) = self.open.get_mut(input.number::<usize>()?).ok_or_else(unknown_handle)?;
        let method = bound(api, *method)?;
        let field = cursor_field(&self.protos, method.response.full_name());
        let messages = stream.fetch_with_cursors().await?;
        out.list(3).list(messages.len());
        for (cursor, Encoded(message)) in messages {
            let mut message = Vec::from(message);
            if let Some(field) = field {
                // The last occurrence of a field counts.
                encoding::string::encode(field, &cursor, &mut message);
            }
            out.bytes(&response_payload(method, &message)?);
        }
        out.optional(stream.cursor(), Writer::text).bool(stream.has_ended());
        Ok(())
    }
}

/// Returns the number of the message's field with the option `(afdg.cursor)`, which an extension would fill.
fn cursor_field(protos: &Protos, message: &str) -> Option<u32> {
    let option = protos.pool().get_extension_by_name("afdg.cursor")?;
    let message = protos.pool().get_message_by_name(message)?;
    let field = message.fields().find(|field| field.options().get_extension(&option).as_bool() == Some(true));
    Some(field?.number())
}
