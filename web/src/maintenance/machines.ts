/** Finds the agents of the machines in the schedule. */

import { connection } from "../api/connection";
import type { AgentRow, WindowQuery } from "../api/protocol";
import { MAX_COUNT } from "../api/window";
import { type MachineId, parseMachine } from "./schedule";

/** Returns the id under which the master knows a machine, as `mezzo maintenance` does. */
export async function resolveMachine(text: string): Promise<MachineId> {
  const typed = parseMachine(text);
  const agents = await agentsOn(typed);
  const [agent] = agents;
  if (!agent) throw new Error(`No agent runs on ${text}. The page Agents lists the machines.`);

  if (typed.ip || agents.some(({ hostname }) => hostname === text.toLowerCase())) return typed;
  if (agents.some(({ hostname }) => hostname !== agent.hostname)) {
    throw new Error(`Several machines have the name ${text}. Enter an address.`);
  }
  const { ip } = parseMachine(agent.hostname);
  return ip ? { hostname: agent.machineName ?? undefined, ip } : { hostname: agent.hostname };
}

export async function agentsOn({ hostname, ip }: MachineId): Promise<AgentRow[]> {
  const name = hostname?.toLowerCase();
  const hasName = (agent: AgentRow) =>
    [agent.hostname, agent.machineName, agent.machineName?.split(".")[0]].some(
      (own) => own?.toLowerCase() === name,
    );
  // The page knows the address only of an agent that has registered with it.
  const hasAddress = (agent: AgentRow) =>
    !ip || (parseMachine(agent.hostname).ip ?? (name && ip)) === ip;

  const agents = await searchAgents(name ?? ip ?? "");
  return agents.filter(
    (agent) => agent.state !== "gone" && (!name || hasName(agent)) && hasAddress(agent),
  );
}

function searchAgents(text: string): Promise<AgentRow[]> {
  const query: WindowQuery = { table: "agents", filter: { text }, first: 0, count: MAX_COUNT };
  return new Promise((resolve, reject) => {
    const cancel = connection.openOnce("window", query, {
      onData({ rows }) {
        cancel();
        resolve(rows as AgentRow[]);
      },
      onError: reject,
    });
  });
}
