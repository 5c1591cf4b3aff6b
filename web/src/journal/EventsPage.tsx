import { Page } from "../components/Page";
import { Journal } from "./Journal";

export default function EventsPage() {
  return (
    <Page title="Events" command="mezzo events">
      <Journal />
    </Page>
  );
}
