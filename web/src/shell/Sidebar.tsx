import { LogOut, Menu, Monitor, Moon, Sun } from "lucide-react";
import { useState } from "react";
import { Link, useLocation } from "wouter";
import { logOut, session } from "../api/session";
import { IconButton } from "../components/Button";
import { themePreference } from "../preferences";
import { useStore } from "../store";
import logo from "./logo.svg";
import { NAVIGATION } from "./navigation";
import { SearchButton } from "./Search";
import { Shortcuts } from "./Shortcuts";
import "./Sidebar.css";

const THEMES = {
  system: { icon: Monitor, next: "light" },
  light: { icon: Sun, next: "dark" },
  dark: { icon: Moon, next: "system" },
} as const;

/** The navigation. In a narrow window it is a bar with a menu. */
export function Sidebar() {
  const [isOpen, setOpen] = useState(false);
  return (
    <header className="sidebar" data-open={isOpen}>
      <Link className="brand" href="/">
        <img src={logo} alt="" width={22} height={22} />
        Mezzo
      </Link>
      <SearchButton />
      <IconButton
        icon={Menu}
        label="Menu"
        aria-expanded={isOpen}
        onClick={() => setOpen(!isOpen)}
      />
      <Navigation onNavigate={() => setOpen(false)} />
      <div className="sidebar-tools">
        <ThemeButton />
        <Shortcuts />
        <Account />
      </div>
    </header>
  );
}

function Navigation({ onNavigate }: { onNavigate: () => void }) {
  const [path] = useLocation();
  const current = `/${path.split("/")[1]}`;
  return (
    <nav aria-label="Main">
      {NAVIGATION.map(({ title, screens }) => (
        <div key={title}>
          {title && <small>{title}</small>}
          {screens.map(({ label, href, icon: Icon }) => (
            <Link
              key={href}
              href={href}
              aria-current={href === current && "page"}
              onClick={onNavigate}
            >
              <Icon />
              {label}
            </Link>
          ))}
        </div>
      ))}
    </nav>
  );
}

function ThemeButton() {
  const theme = useStore(themePreference);
  const { icon, next } = THEMES[theme];
  return (
    <IconButton icon={icon} label={`Theme: ${theme}`} onClick={() => themePreference.set(next)} />
  );
}

function Account() {
  const login = useStore(session);
  if (login.state !== "active" || login.principal === null) return null;
  return (
    <>
      <span className="truncate muted">{login.principal}</span>
      <IconButton icon={LogOut} label="Log out" onClick={logOut} />
    </>
  );
}
