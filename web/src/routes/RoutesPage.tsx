import { Route } from "lucide-react";
import type { CertificateStatus, RouteOverview, RouterStatus, RouteStatus } from "../apps/model";
import { appPath } from "../apps/paths";
import { StatusBadge } from "../components/Badge";
import { Current } from "../components/Current";
import { TextFilter } from "../components/Filters";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Problems } from "../components/Problems";
import { type Status, worstFirst } from "../components/status";
import type { Column } from "../components/Table";
import { TableCard } from "../components/TableCard";
import { Time } from "../components/Time";
import { useQueryParameter } from "../hooks/useQueryParameter";
import {
  CERTIFICATE_STATES,
  certificatesOf,
  matches,
  problemsOf,
  routerState,
  routeState,
} from "./model";
import { useRoutes } from "./useRoutes";

type Row = RouteStatus & { state: Status };

const ROUTE_COLUMNS: Column<Row>[] = [
  { title: "Route", cell: ({ url }) => url },
  { title: "State", width: 140, cell: ({ state }) => <StatusBadge status={state} /> },
  { title: "Apps", from: "medium", cell: ({ apps }) => apps.join(", ") },
  {
    title: "Ready instances",
    width: 130,
    align: "right",
    from: "medium",
    cell: ({ published, ready }) => published && ready,
  },
];

const CERTIFICATE_COLUMNS: Column<CertificateStatus>[] = [
  { title: "Host", cell: ({ host }) => host },
  {
    title: "State",
    width: 140,
    cell: ({ state }) => <StatusBadge status={CERTIFICATE_STATES[state]} />,
  },
  { title: "Issuer", from: "medium", cell: ({ issuer }) => issuer },
  { title: "Source", from: "wide", cell: ({ secret }) => (secret ? `Secret ${secret}` : "ACME") },
  {
    title: "Expires",
    width: 130,
    align: "right",
    from: "medium",
    cell: ({ expires }) => expires && <Time at={expires} />,
  },
];

const ROUTER_COLUMNS: Column<RouterStatus>[] = [
  { title: "Router", cell: ({ name }) => name },
  { title: "State", width: 140, cell: (router) => <StatusBadge status={routerState(router)} /> },
  {
    title: "Runs in",
    from: "medium",
    cell: ({ embedded }) => (embedded ? "The app scheduler" : "Its own process"),
  },
  { title: "HTTP", from: "medium", cell: ({ httpPorts }) => httpPorts.join(", ") },
  {
    title: "HTTPS",
    width: 130,
    align: "right",
    from: "medium",
    cell: (router) => router.httpsPort,
  },
];

export default function RoutesPage() {
  const [text, setText] = useQueryParameter("q");
  return (
    <Page title="Routes" command="mezzo routes">
      <div className="row">
        <TextFilter label="Filter by host or app" value={text} onChange={setText} />
      </div>
      <Current remote={useRoutes()}>{(overview) => <Routes {...overview} text={text} />}</Current>
    </Page>
  );
}

function Routes({ routes: all, routers, text }: RouteOverview & { text: string }) {
  const routes = all.filter((route) => matches(route, text));
  const rows = routes.map((route) => ({ ...route, state: routeState(route, routers) }));
  const certificates = certificatesOf(routes);
  return (
    <>
      <Problems problems={problemsOf({ routes, routers })} />
      <TableCard
        label="Routes"
        columns={ROUTE_COLUMNS}
        rows={worstFirst(rows, ({ state }) => state)}
        rowKey={({ url, apps }) => `${url} ${apps}`}
        href={({ apps: [first = "/"] }) => appPath(first)}
        empty={all.length > 0 ? <Empty title={`No route matches “${text}”`} /> : <NoRoutes />}
      />
      {routes.length > 0 && (
        <TableCard
          label="Certificates"
          columns={CERTIFICATE_COLUMNS}
          rows={worstFirst(certificates, ({ state }) => CERTIFICATE_STATES[state])}
          rowKey={({ host }) => host}
          empty={<NoCertificates />}
        />
      )}
      <TableCard
        label="Routers"
        columns={ROUTER_COLUMNS}
        rows={routers}
        rowKey={({ name, httpPorts, embedded }) => `${name} ${httpPorts} ${embedded}`}
        empty={<NoRouters />}
      />
    </>
  );
}

function NoRoutes() {
  return (
    <Empty icon={Route} title="No routes yet" command="mezzo app update APP --route HOST">
      A route sends the requests for a host name to an app. This page lists the routes of the apps
      that you may view.
    </Empty>
  );
}

function NoCertificates() {
  return (
    <Empty title="No certificates" command="mezzo app update APP --route https://HOST">
      A route with HTTPS gets its certificate from ACME or from a secret.
    </Empty>
  );
}

function NoRouters() {
  return (
    <Empty title="No router has reported" command="mezzo router">
      Routes need a router, unless another proxy serves them.
    </Empty>
  );
}
