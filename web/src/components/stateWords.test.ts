import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { AGENT_STATES } from "../agents/AgentState";
import { APP_TONES, TONES } from "../apps/states";
import { formatConstant } from "../format";
import { TONES as FRAMEWORK_TONES } from "../frameworks/FrameworkState";
import { TONES as SERVICE_TONES } from "../services/model";
import { STATE_WORDS } from "./stateWords";

test("the glossary defines each state that the page shows", () => {
  const path = new URL("../../../docs/reference/states.md", import.meta.url);
  const glossary = readFileSync(path, "utf8");

  const tables = [AGENT_STATES, APP_TONES, TONES, FRAMEWORK_TONES, SERVICE_TONES];
  const ofServers = tables.flatMap((table) => Object.keys(table)).map(formatConstant);
  const words = [...STATE_WORDS, ...ofServers].map((word) => word.toLowerCase());

  expect(words.filter((word) => !glossary.includes(`\`${word}\``))).toEqual([]);
});
