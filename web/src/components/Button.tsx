import { Lock, type LucideIcon } from "lucide-react";
import type { ComponentProps, ReactNode } from "react";
import { Link } from "wouter";
import "./Button.css";

export interface Appearance {
  variant?: "primary" | "danger" | "quiet";
  icon?: LucideIcon;
}

interface ButtonProps extends Appearance, ComponentProps<"button"> {
  /** Reason why the user may not do this. The button is disabled, but can be focused to read the reason. */
  denied?: string | null;
}

export function Button({ variant, icon: Icon, denied, children, ...rest }: ButtonProps) {
  if (denied) {
    return (
      <button type="button" className="button" aria-disabled aria-description={denied}>
        <Lock />
        {children}
        <span className="button-reason" aria-hidden>
          {denied}
        </span>
      </button>
    );
  }
  return (
    <button type="button" className="button" data-variant={variant} {...rest}>
      {Icon && <Icon />}
      {children}
    </button>
  );
}

interface IconButtonProps extends ComponentProps<"button"> {
  icon: LucideIcon;
  label: string;
}

export function IconButton({ label, ...rest }: IconButtonProps) {
  return (
    <Button
      className="button icon-button"
      variant="quiet"
      aria-label={label}
      title={label}
      {...rest}
    />
  );
}

interface LinkButtonProps extends Appearance {
  href: string;
  children: ReactNode;
}

export function LinkButton({ variant, icon: Icon, href, children }: LinkButtonProps) {
  return (
    <Link className="button" data-variant={variant} href={href}>
      {Icon && <Icon />}
      {children}
    </Link>
  );
}
