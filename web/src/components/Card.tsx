import type { ReactNode } from "react";
import "./Card.css";

interface CardProps {
  title: string;
  actions?: ReactNode;
  /** Lets the content, such as a table, reach the card's edges. */
  flush?: boolean;
  children: ReactNode;
}

export function Card({ title, actions, flush, children }: CardProps) {
  return (
    <section className="card">
      <header>
        <h2>{title}</h2>
        {actions && <div className="row">{actions}</div>}
      </header>
      {flush ? children : <div className="card-body">{children}</div>}
    </section>
  );
}
