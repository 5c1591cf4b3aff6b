import { Component, type ReactNode } from "react";
import { Button } from "../components/Button";
import { Failure } from "../components/Placeholder";
import { errorMessage } from "../format";

interface Props {
  /** A change of this value clears the error. */
  resetKey: string;
  children: ReactNode;
}

/** Keeps the navigation usable if a screen fails, for example after an upgrade has replaced its script. */
export class ErrorBoundary extends Component<Props, { message: string | null }> {
  override state = { message: null };

  static getDerivedStateFromError(error: unknown) {
    return { message: errorMessage(error) };
  }

  override componentDidUpdate({ resetKey }: Props) {
    if (resetKey !== this.props.resetKey) this.setState({ message: null });
  }

  override render() {
    if (this.state.message === null) return this.props.children;
    return (
      <Failure title="Could not show this page">
        <p>{this.state.message}</p>
        <Button onClick={() => location.reload()}>Reload</Button>
      </Failure>
    );
  }
}
