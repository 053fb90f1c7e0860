use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("team.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![team_agent(Team), player_agent(Player)]
}

struct Team;

#[async_trait]
impl TeamAgent for Team {
    async fn invite(&self, ctx: &mut Context, request: PlayerName) -> Result<Count, AgentError> {
        let team = TeamName { team: ctx.key().to_owned() };
        let number = ctx.call(PlayerCalls::enter(&request.player, team)).await?;
        ctx.entity("players").push(&request.player).await?;
        Ok(number)
    }

    async fn get_size(&self, ctx: &mut Context, _: ()) -> Result<Count, AgentError> {
        Ok(Count { value: ctx.entity("players").len().await? })
    }
}

struct Player;

#[async_trait]
impl PlayerAgent for Player {
    async fn enter(&self, ctx: &mut Context, request: TeamName) -> Result<Count, AgentError> {
        // This call returns to the team, whose handler `invite` is waiting.
        let number = ctx.call(TeamCalls::get_size(&request.team, ())).await?.value + 1;
        ctx.entity("number").set_value(&number).await?;
        Ok(Count { value: number })
    }

    async fn apply(&self, ctx: &mut Context, request: TeamName) -> Result<Count, AgentError> {
        // A mistake: `invite` calls this player, whose type is not re-entrant.
        let player = PlayerName { player: ctx.key().to_owned() };
        Ok(ctx.call(TeamCalls::invite(&request.team, player)).await?)
    }
}
