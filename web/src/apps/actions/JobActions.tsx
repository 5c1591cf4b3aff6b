import { CalendarClock, Pause, Play, Square } from "lucide-react";
import { plannedUpdate, request } from "../api";
import type { AppStatus } from "../model";
import { AppAction, Edit, Remove } from "./AppAction";

export function JobActions({ status }: { status: AppStatus }) {
  const { id, mezzo } = status.app;
  const runs = `/mezzo/v1/runs${id}`;
  const schedule = mezzo.job?.schedule;
  const queues = mezzo.job?.gang !== undefined || schedule?.overlap === "queue";
  const setSuspended = (suspended: boolean) =>
    plannedUpdate(id, () => ({ mezzo: { job: { schedule: { suspended } } } }));
  return (
    <>
      <AppAction
        status={status}
        label="Run"
        icon={Play}
        command={`mezzo job run ${id}`}
        run={() => request("POST", runs)}
      >
        <p>{queues ? "Adds a run to the queue. It starts in its turn." : "Starts a run now."}</p>
      </AppAction>
      {(status.lastRun?.state === "active" || status.instances.length > 0) && (
        <AppAction
          status={status}
          label="Stop"
          icon={Square}
          command={`mezzo job stop ${id}`}
          run={() => request("DELETE", runs)}
        >
          <p>Kills the tasks of all active runs, and withdraws the queued runs.</p>
        </AppAction>
      )}
      {schedule && (
        <AppAction
          status={status}
          label={schedule.suspended ? "Resume" : "Suspend"}
          icon={schedule.suspended ? CalendarClock : Pause}
          {...setSuspended(!schedule.suspended)}
        >
          <p>While a job is suspended, its schedule starts no runs. Active runs continue.</p>
        </AppAction>
      )}
      <Remove status={status} />
      <Edit status={status} />
    </>
  );
}
