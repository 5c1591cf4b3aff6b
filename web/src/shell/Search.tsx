import { Search } from "lucide-react";
import { type KeyboardEvent, useState } from "react";
import { useLocation } from "wouter";
import { Button } from "../components/Button";
import { Dialog } from "../components/Dialog";
import { Notice } from "../components/Notice";
import { Empty } from "../components/Placeholder";
import { useShortcuts } from "../hooks/useShortcuts";
import { type Match, useMatches } from "./useMatches";
import "./Search.css";

export function SearchButton() {
  const [isOpen, setOpen] = useState(false);
  useShortcuts({ "/": () => setOpen(true) });
  return (
    <>
      <Button className="button search-button" icon={Search} onClick={() => setOpen(true)}>
        Search<kbd aria-hidden>/</kbd>
      </Button>
      {isOpen && <SearchDialog onClose={() => setOpen(false)} />}
    </>
  );
}

function SearchDialog({ onClose }: { onClose: () => void }) {
  const [, navigate] = useLocation();
  const [text, setText] = useState("");
  const [position, setPosition] = useState(0);
  const { matches, isComplete, error } = useMatches(text.trim());
  const selected = matches.at(position % matches.length);

  function open({ href }: Match) {
    onClose();
    navigate(href);
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "ArrowDown") setPosition(position + 1);
    else if (event.key === "ArrowUp") setPosition(position - 1);
    else if (event.key === "Enter" && selected) open(selected);
    else return;
    event.preventDefault();
  }

  return (
    <Dialog title="Search" onClose={onClose}>
      <div className="search">
        <input
          role="combobox"
          aria-label="Search"
          aria-expanded
          aria-controls="matches"
          aria-activedescendant={selected?.href}
          placeholder="Search for any name or id…"
          value={text}
          onKeyDown={onKeyDown}
          onChange={(event) => {
            setText(event.target.value);
            setPosition(0);
          }}
        />
        <ul id="matches" role="listbox" aria-label="Results">
          {matches.map((match) => (
            <Option
              key={match.href}
              match={match}
              isSelected={match === selected}
              onClick={() => open(match)}
            />
          ))}
        </ul>
        {error && <Notice tone="bad">{error.message}</Notice>}
        {isComplete && !selected && <Empty icon={Search} title={`Nothing matches “${text}”`} />}
      </div>
    </Dialog>
  );
}

interface OptionProps {
  match: Match;
  isSelected: boolean;
  onClick: () => void;
}

function Option({ match: { href, label, detail }, isSelected, onClick }: OptionProps) {
  return (
    <li
      id={href}
      role="option"
      aria-selected={isSelected}
      onClick={onClick}
      ref={isSelected ? reveal : undefined}
    >
      <span className="truncate">{label}</span>
      <span className="muted">{detail}</span>
    </li>
  );
}

function reveal(element: HTMLElement | null) {
  element?.scrollIntoView({ block: "nearest" });
}
