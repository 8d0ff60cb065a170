// One call of a method at one node.

import type { Client, ClientReadableStream, Metadata, ServiceError } from "@grpc/grpc-js";

import type { Method } from "./protos";

/** Calls a method that takes and gives one message; fails with a `ServiceError`. */
export function call<Answer>(
  client: Client,
  { path, requestSerialize, responseDeserialize }: Method,
  request: object,
  metadata: Metadata,
  deadline: number,
  signal?: AbortSignal,
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const done = (error: ServiceError | null, answer?: object) => (error ? reject(error) : resolve(answer as Answer));
    const options = { deadline };
    const sent = client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, metadata, options, done);
    signal?.addEventListener("abort", () => sent.cancel());
  });
}

/** The messages of a method that gives many, each fetched when it is asked for. */
export class Messages<Message> {
  readonly #call: ClientReadableStream<object>;
  readonly #messages: AsyncIterator<Message>;

  constructor(client: Client, method: Method, request: object, metadata: Metadata) {
    const { path, requestSerialize, responseDeserialize } = method;
    this.#call = client.makeServerStreamRequest(path, requestSerialize, responseDeserialize, request, metadata);
    // A failure that comes while nobody asks is told to who asks next, and must not end the process.
    this.#call.on("error", () => {});
    this.#messages = this.#call[Symbol.asyncIterator]();
  }

  /** The next message, nothing at the end; fails with a `ServiceError`, also if it takes too long. */
  async next(withinMs: number): Promise<Message | undefined> {
    // A call that is cancelled fails, and so does the message that is waited for.
    const timer = setTimeout(() => this.#call.cancel(), withinMs);
    try {
      const { done, value } = await this.#messages.next();
      return done ? undefined : value;
    } finally {
      clearTimeout(timer);
    }
  }

  close(): void {
    this.#call.cancel();
  }
}
