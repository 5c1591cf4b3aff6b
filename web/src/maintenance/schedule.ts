/** The maintenance messages of the operator API. Machines are named as in the CLI: HOST, IP or HOST/IP. */

export const NANOSECONDS_PER_SECOND = 1e9;
const IPV4 = /^\d+(\.\d+){3}$/;

export interface MachineId {
  hostname?: string;
  ip?: string;
}

export interface Unavailability {
  start: { nanoseconds: number };
  duration?: { nanoseconds: number };
}

interface MaintenanceWindow {
  machine_ids: MachineId[];
  unavailability: Unavailability;
}

export interface ScheduleResponse {
  get_maintenance_schedule?: { schedule?: { windows?: MaintenanceWindow[] } };
}

interface StatusResponse {
  get_maintenance_status?: {
    status?: {
      draining_machines?: { id: MachineId; statuses?: { status: string }[] }[];
      down_machines?: MachineId[];
    };
  };
}

export interface Machine extends Unavailability {
  id: MachineId;
  name: string;
  isDown: boolean;
  /** The answers of the frameworks that were asked to leave, such as "ACCEPT". */
  answers: string[];
}

export function parseMachine(text: string): MachineId {
  const [hostname, ip] = text.split("/");
  return IPV4.test(text) ? { ip: text } : { hostname, ip };
}

function machineName({ hostname, ip }: MachineId): string {
  return [hostname?.toLowerCase(), ip].filter(Boolean).join("/");
}

export function windowsOf(response: ScheduleResponse): MaintenanceWindow[] {
  return response.get_maintenance_schedule?.schedule?.windows ?? [];
}

/** Returns the scheduled machines, earliest first. */
export function listMachines(schedule: ScheduleResponse, status?: StatusResponse): Machine[] {
  const { draining_machines = [], down_machines = [] } =
    status?.get_maintenance_status?.status ?? {};
  const down = new Set(down_machines.map(machineName));
  const draining = new Map(
    draining_machines.map(({ id, statuses }) => [machineName(id), statuses]),
  );
  const machines = windowsOf(schedule).flatMap(({ machine_ids, unavailability }) =>
    machine_ids.map((id) => {
      const name = machineName(id);
      const answers = draining.get(name)?.map((answer) => answer.status) ?? [];
      return { id, name, answers, isDown: down.has(name), ...unavailability };
    }),
  );
  return machines.sort((a, b) => a.start.nanoseconds - b.start.nanoseconds);
}

/** Moves machines to a new window, or removes them if `unavailability` is missing. */
export function reschedule(
  windows: MaintenanceWindow[],
  machines: MachineId[],
  unavailability?: Unavailability,
): MaintenanceWindow[] {
  const names = new Set(machines.map(machineName));
  const kept = windows
    .map((old) => ({
      ...old,
      machine_ids: old.machine_ids.filter((id) => !names.has(machineName(id))),
    }))
    .filter(({ machine_ids }) => machine_ids.length > 0);
  return unavailability ? [...kept, { machine_ids: machines, unavailability }] : kept;
}
