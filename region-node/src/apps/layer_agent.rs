//! The agent type of layers. Each piece is an entity, whose key is its index.

use crate::executor::system_types::system_type;
use afdg_agent::{
    AgentType, Context, async_trait,
    host::TurnFailure,
    native::{Handlers, Reply},
};
use afdg_types::apps::{DELETE_LAYER_METHOD, LAYER_TYPE, PUT_PIECE_METHOD, Piece, READ_PIECE_METHOD};
use bytes::Bytes;

/// Returns the agent type [`LAYER_TYPE`].
pub fn layer_type() -> AgentType {
    let methods = [(PUT_PIECE_METHOD, false), (READ_PIECE_METHOD, true), (DELETE_LAYER_METHOD, false)];
    system_type(LAYER_TYPE, &methods, LayerHandlers)
}

struct LayerHandlers;

#[async_trait]
impl Handlers for LayerHandlers {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        let piece = || {
            let (message, error) = ("piece".to_owned(), "it has no index".to_owned());
            Piece::decode(&request).ok_or(TurnFailure::RequestMalformed { message, error })
        };
        match method {
            PUT_PIECE_METHOD => Ok(put(ctx, piece()?).await),
            READ_PIECE_METHOD => Ok(read(ctx, piece()?.index).await),
            DELETE_LAYER_METHOD => Ok(ctx.delete_self().await.map(|()| Bytes::new())),
            _ => Err(TurnFailure::UnknownMethod(method.to_owned())),
        }
    }
}

/// Never replaces a piece, so that nobody can damage the layer of a kept release.
async fn put(ctx: &mut Context, piece: Piece) -> Reply {
    if read(ctx, piece.index).await?.is_empty() {
        ctx.entity(&piece.index.to_string()).set_value(&piece.data).await?;
    }
    Ok(Bytes::new())
}

async fn read(ctx: &mut Context, index: u32) -> Reply {
    Ok(ctx.entity(&index.to_string()).value().await?.unwrap_or_default())
}
