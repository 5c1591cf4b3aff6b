import { Page } from "../components/Page";
import { TaskList } from "./TaskTable";

export function TasksPage() {
  return (
    <Page title="Tasks" command="mezzo ps --all" fill>
      <TaskList />
    </Page>
  );
}
