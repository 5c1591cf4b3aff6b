import { Plus } from "lucide-react";
import { callOperator } from "../api/operator";
import { ActionButton } from "../components/ActionButton";
import { Field } from "../components/Field";
import { shellQuote } from "../format";
import { impactOf } from "../harms/impact";
import type { Preview } from "../harms/model";
import { agentsOn, resolveMachine } from "./machines";
import {
  type Machine,
  type MachineId,
  NANOSECONDS_PER_SECOND,
  reschedule,
  type Unavailability,
  windowsOf,
} from "./schedule";

interface ActionProps {
  denied?: string;
  onDone: () => void;
}

type MachineProps = ActionProps & { machine: Machine };

/** The API replaces the whole schedule, so the change is applied to a fresh copy. */
async function updateSchedule(machines: MachineId[], unavailability?: Unavailability) {
  const current = windowsOf(await callOperator("GET_MAINTENANCE_SCHEDULE"));
  const windows = reschedule(current, machines, unavailability);
  await callOperator("UPDATE_MAINTENANCE_SCHEDULE", { schedule: { windows } });
}

async function addWindow(form: FormData) {
  const names = String(form.get("machines")).match(/[^\s,]+/g) ?? [];
  const startMs = Date.parse(String(form.get("start"))) || Date.now();
  const hours = Number(form.get("hours"));
  const fromSeconds = (seconds: number) => ({
    nanoseconds: Math.round(seconds) * NANOSECONDS_PER_SECOND,
  });
  return updateSchedule(await Promise.all(names.map(resolveMachine)), {
    start: fromSeconds(startMs / 1000),
    duration: hours > 0 ? fromSeconds(hours * 3600) : undefined,
  });
}

export function Schedule({ denied, onDone }: ActionProps) {
  return (
    <ActionButton
      label="Schedule"
      variant="primary"
      icon={Plus}
      title="Schedule maintenance"
      denied={denied}
      run={(form) => addWindow(form).then(onDone)}
    >
      <Field label="Machines" hint="Names or addresses from the page Agents, separated by spaces">
        <input name="machines" required />
      </Field>
      <Field label="Start" hint="Local time. Leave empty to start now.">
        <input name="start" type="datetime-local" />
      </Field>
      <Field label="Duration in hours">
        <input name="hours" type="number" min={0} step="any" placeholder="Unlimited" />
      </Field>
    </ActionButton>
  );
}

export function Unschedule({ machine: { id, name }, denied, onDone }: MachineProps) {
  return (
    <ActionButton
      label="Remove"
      variant="quiet"
      title={`Remove ${name} from the schedule?`}
      command={`mezzo maintenance schedule --remove ${shellQuote(name)}`}
      denied={denied}
      run={() => updateSchedule([id]).then(onDone)}
    />
  );
}

async function impactOfStart(id: MachineId): Promise<Preview> {
  const togetherWith = (await agentsOn(id)).map(({ agentId }) => agentId);
  const drains = togetherWith.map((agentId) =>
    impactOf({ action: "drain", agentId, movesVolumes: false, togetherWith }),
  );
  const impacts = await Promise.all(drains);
  return {
    effects: impacts.flatMap(({ effects = [] }) => effects),
    harms: impacts.flatMap(({ harms = [] }) => harms),
  };
}

export function Start({ machine: { id, name }, denied, onDone }: MachineProps) {
  return (
    <ActionButton
      label="Take down"
      variant="danger"
      title={`Take ${name} down?`}
      command={`mezzo maintenance start ${shellQuote(name)}`}
      denied={denied}
      plan={() => impactOfStart(id)}
      run={() => callOperator("START_MAINTENANCE", { machines: [id] }).then(onDone)}
    >
      <p>
        The machine's agents are removed with their tasks, and cannot register until you bring it
        up.
      </p>
    </ActionButton>
  );
}

export function Stop({ machine: { id, name }, denied, onDone }: MachineProps) {
  return (
    <ActionButton
      label="Bring up"
      title={`End the maintenance of ${name}?`}
      command={`mezzo maintenance stop ${shellQuote(name)}`}
      denied={denied}
      run={() => callOperator("STOP_MAINTENANCE", { machines: [id] }).then(onDone)}
    >
      <p>The machine's agents can register again.</p>
    </ActionButton>
  );
}
