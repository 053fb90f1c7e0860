import { agent, type Context, list, Refused } from "afdg";
import { z } from "zod";

const STEPS_MAX = 5;
const HISTORY_MAX = 40;
const AddTask = z.object({ task: z.string() });
const ADD_TASK = {
  name: "add_task",
  description: "Adds a task to the user's list.",
  parameters: z.toJSONSchema(AddTask),
};

const ToolCall = z.object({
  id: z.string(),
  type: z.string().default("function"),
  function: z.object({ name: z.string(), arguments: z.string() }),
});
const Reply = z.object({
  role: z.string(),
  content: z.string().nullish(),
  tool_calls: z.array(ToolCall).nullish(),
});
const Completion = z.object({ choices: z.array(z.object({ message: Reply })).min(1) });

async function askModel(messages: object[], signal: AbortSignal): Promise<z.infer<typeof Reply>> {
  const tools = [{ type: "function", function: ADD_TASK }];
  const response = await fetch(`${process.env.MODEL_URL}/chat/completions`, {
    method: "POST",
    headers: { "content-type": "application/json", authorization: `Bearer ${process.env.MODEL_TOKEN}` },
    body: JSON.stringify({ model: process.env.MODEL, messages, tools }),
    signal,
  });
  if (!response.ok) throw new Error(`the model has answered ${response.status}`);
  return Completion.parse(await response.json()).choices[0].message;
}

const history = list("history", z.object({ role: z.string(), content: z.string() }));
const tasks = list("tasks", z.string());

/** The model's mistakes are returned to the model, which can correct them. */
function useTool(ctx: Context, call: z.infer<typeof ToolCall>): string {
  if (call.function.name !== "add_task") return "error: there is no such tool";
  let task: string;
  try {
    task = AddTask.parse(JSON.parse(call.function.arguments)).task;
  } catch {
    return "error: the argument task must be a text";
  }
  ctx.push(tasks, task);
  return "added";
}

export const Assistant = agent("assistant.v1.Assistant", {
  ask: { request: z.object({ text: z.string() }), response: z.object({ value: z.string() }) },
  getTasks: { response: z.object({ value: z.array(z.string()) }), readOnly: true },
});

export default Assistant.implement([history, tasks], {
  async ask(ctx, { text }) {
    const question = { role: "user", content: text };
    const first = Math.max((await ctx.length(history)) - HISTORY_MAX, 0);
    const messages: object[] = [...(await ctx.range(history, first)), question];
    for (let step = 0; step < STEPS_MAX; step++) {
      const options = { attempts: 3, timeoutMs: 120_000 };
      const reply = await ctx.run(`model-${step}`, (_key, { signal }) => askModel(messages, signal), options);
      if (!reply.tool_calls?.length) {
        const answer = reply.content ?? "";
        ctx.push(history, question);
        ctx.push(history, { role: "assistant", content: answer });
        return { value: answer };
      }
      messages.push(reply);
      for (const call of reply.tool_calls) {
        messages.push({ role: "tool", tool_call_id: call.id, content: useTool(ctx, call) });
      }
    }
    throw new Refused("NO_ANSWER", "the model has not come to an end", { final: true });
  },
  getTasks: async (ctx) => ({ value: await ctx.range(tasks) }),
});
