import type { Calls, ClientMessage, Failure, Methods, ServerMessage } from "./protocol";

export const RETRY_DELAY_MS = 2_000;
const TEMPORARY_STATUSES = [502, 503];

export type Params<M extends keyof Methods> = Methods[M]["params"];
export type Data<M extends keyof Methods> = Methods[M]["data"];

export class RequestError extends Error implements Failure {
  readonly status: number;
  readonly code: Failure["code"];

  constructor({ status, message, code }: Failure) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

export interface Observer<T> {
  onData(data: T): void;
  onEnd?(): void;
  onError(error: RequestError): void;
}

interface Request {
  method: keyof Methods;
  params: () => unknown;
  observer: Observer<unknown>;
  /** False for actions, which must not run twice. */
  isRepeatable: boolean;
}

/** Carries all requests of a tab over one socket, and repeats them on the next socket. Does no I/O. */
export class Multiplexer {
  #send?: (message: ClientMessage) => void;
  #isPaused = false;
  #nextId = 1;
  readonly #unsent = new Set<Request>();
  readonly #sent = new Map<number, Request>();

  /**
   * Starts a read, and returns the function that cancels it. After a reconnect, a pause or a
   * temporary error, the read is repeated with the current result of `params`.
   */
  open<M extends keyof Methods>(
    method: M,
    params: () => Params<M>,
    observer: Observer<Data<M>>,
  ): () => void {
    const request = { method, params, observer, isRepeatable: true };
    this.#unsent.add(request);
    this.#start(request);
    return () => this.#cancel(request);
  }

  /** Like `open`, but the request is sent at most once, and continues during a pause. */
  openOnce<M extends keyof Methods>(
    method: M,
    params: Params<M>,
    observer: Observer<Data<M>>,
  ): () => void {
    const request = { method, params: () => params, observer, isRepeatable: false };
    if (this.#send) this.#transmit(request);
    else observer.onError(unavailable("No master is connected. Try again in a moment."));
    return () => this.#cancel(request);
  }

  /** Sends a request at most once. */
  call<M extends keyof Calls>(method: M, params: Params<M>): Promise<Data<M>> {
    return new Promise((onData, onError) => this.openOnce(method, params, { onData, onError }));
  }

  connect(send: (message: ClientMessage) => void): void {
    this.#send = send;
    this.#unsent.forEach((request) => this.#start(request));
  }

  disconnect(): void {
    this.#send = undefined;
    this.#withdraw((request) => request.isRepeatable);
    const error = unavailable("The connection was lost. The request may have taken effect.");
    this.#sent.forEach(({ observer }) => observer.onError(error));
    this.#sent.clear();
  }

  /** Suspends or resumes all reads. */
  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused;
    if (isPaused) this.#withdraw((request) => request.isRepeatable);
    else this.#unsent.forEach((request) => this.#start(request));
  }

  receive(message: ServerMessage): void {
    if (message.type === "heartbeat") return;
    const request = this.#sent.get(message.id);
    if (!request) return;
    if (message.type === "data") return request.observer.onData(message.data);

    this.#sent.delete(message.id);
    if (message.type === "end") return request.observer.onEnd?.();
    if (request.isRepeatable && TEMPORARY_STATUSES.includes(message.error.status)) {
      this.#unsent.add(request);
      setTimeout(() => this.#start(request), RETRY_DELAY_MS);
    }
    request.observer.onError(new RequestError(message.error));
  }

  #start(request: Request) {
    if (this.#send && !this.#isPaused && this.#unsent.delete(request)) this.#transmit(request);
  }

  #transmit(request: Request) {
    // Every attempt has its own id, so late answers to an earlier attempt are ignored.
    const id = this.#nextId++;
    this.#sent.set(id, request);
    this.#send?.({ id, method: request.method, params: request.params() });
  }

  #cancel(request: Request) {
    this.#withdraw((sent) => sent === request);
    this.#unsent.delete(request);
  }

  #withdraw(matches: (request: Request) => boolean) {
    for (const [id, request] of this.#sent) {
      if (!matches(request)) continue;
      this.#sent.delete(id);
      this.#unsent.add(request);
      this.#send?.({ id, method: "cancel" });
    }
  }
}

function unavailable(message: string): RequestError {
  return new RequestError({ status: 503, message });
}
