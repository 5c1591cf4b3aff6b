import { SquareTerminal } from "lucide-react";
import { type ReactNode, useEffect, useState } from "react";
import { Link, useLocation } from "wouter";
import { Button } from "./Button";
import { Command } from "./Copy";
import { Dialog } from "./Dialog";
import "./Page.css";

export interface PageLink {
  label: string;
  href: string;
}

/** A tab is current if it links to the page's path, unless `isCurrent` says otherwise. */
export interface Tab extends PageLink {
  isCurrent?: boolean;
}

interface PageProps {
  title: string;
  /** Levels between the cluster and this page. */
  crumbs?: PageLink[];
  /** Equivalent `mezzo` command. Pass names through `shellQuote`. */
  command?: string;
  /** Shown beside the title. */
  status?: ReactNode;
  actions?: ReactNode;
  tabs?: Tab[];
  /** Limits the page to the window's height, for content that scrolls by itself. */
  fill?: boolean;
  children: ReactNode;
}

export function Page({
  title,
  crumbs = [],
  command,
  status,
  actions,
  tabs,
  fill,
  children,
}: PageProps) {
  useEffect(() => {
    document.title = `${title} · Mezzo`;
  }, [title]);

  return (
    <div className="page" data-fill={fill}>
      <div className="page-bar">
        <Breadcrumbs crumbs={[{ label: "Cluster", href: "/" }, ...crumbs]} current={title} />
        {command && <CommandButton command={command} />}
      </div>
      <header className="page-header row">
        <h1 className="truncate">{title}</h1>
        {status}
        {actions && <div className="page-actions row">{actions}</div>}
      </header>
      {tabs && <Tabs tabs={tabs} />}
      <div className="page-body stack">{children}</div>
    </div>
  );
}

function Breadcrumbs({ crumbs, current }: { crumbs: PageLink[]; current: string }) {
  return (
    <nav className="breadcrumbs" aria-label="Breadcrumbs">
      {crumbs.map(({ label, href }) => (
        <Link key={href} className="truncate" href={href}>
          {label}
        </Link>
      ))}
      <span className="truncate" aria-current="page">
        {current}
      </span>
    </nav>
  );
}

function Tabs({ tabs }: { tabs: Tab[] }) {
  const [path] = useLocation();
  return (
    <nav className="tabs" aria-label="Sections">
      {tabs.map(({ label, href, isCurrent = decodeURI(href) === path }) => (
        <Link key={href} href={href} aria-current={isCurrent && "page"}>
          {label}
        </Link>
      ))}
    </nav>
  );
}

function CommandButton({ command }: { command: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button variant="quiet" icon={SquareTerminal} onClick={() => setOpen(true)}>
        CLI
      </Button>
      {isOpen && (
        <Dialog title="This page on the command line" onClose={() => setOpen(false)}>
          <Command text={command} />
        </Dialog>
      )}
    </>
  );
}
