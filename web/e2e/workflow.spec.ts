import { test } from "./support/test";
import { completeWorkflow } from "./support/workflow";

test("the workflow succeeds with a mouse", ({ user }) => completeWorkflow(user));
