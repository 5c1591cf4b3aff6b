import { Fragment } from "react";
import { Silence } from "../agents/Silence";
import { Notice } from "../components/Notice";
import type { AppStatus } from "./model";

/** Shows nothing unless instances are on suspect agents. */
export function UnknownInstances({ status }: { status: AppStatus }) {
  const { app, ready, target, unknown, silentAgents } = status;
  if (!unknown) return null;
  return (
    <Notice tone="warning">
      {!app.mezzo.job && `${ready} of ${target} ready, `}
      {unknown} unknown:{" "}
      {silentAgents?.map((agent, index) => (
        <Fragment key={index}>
          {index > 0 && ", "}
          <Silence {...agent} />
        </Fragment>
      ))}
    </Notice>
  );
}
