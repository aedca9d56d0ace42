// Reads server-sent events from `fetch`. `EventSource` would hide the status of the response.

export interface ServerEvent {
  id?: string;
  event: string;
  data: string;
}

export class Parser {
  private incomplete = '';

  /** Returns the events that this chunk completes. */
  push(chunk: string): ServerEvent[] {
    this.incomplete += chunk;
    const blocks = this.incomplete.split(/\r?\n\r?\n/);
    this.incomplete = blocks.pop() ?? '';
    return blocks.map(parseEvent).filter((event) => event !== undefined);
  }
}

function parseEvent(block: string): ServerEvent | undefined {
  const parsed: ServerEvent = { event: 'message', data: '' };
  const data: string[] = [];
  for (const line of block.split(/\r?\n/)) {
    const [, field, value] = /^([^:]*):? ?(.*)$/.exec(line) ?? [];
    if (field === 'data') data.push(value ?? '');
    else if (field === 'event') parsed.event = value ?? '';
    else if (field === 'id') parsed.id = value;
  }
  if (data.length === 0 && parsed.event === 'message') return undefined;
  return { ...parsed, data: data.join('\n') };
}

/** Yields the events of a response body. `onChunk` is called for all data, including comments. */
export async function* readEvents(
  body: ReadableStream<Uint8Array>,
  onChunk: () => void,
): AsyncGenerator<ServerEvent> {
  const parser = new Parser();
  const reader = body
    .pipeThrough(new TextDecoderStream() as ReadableWritablePair<string, Uint8Array>)
    .getReader();
  try {
    for (;;) {
      const { value, done } = await reader.read();
      if (done) return;
      onChunk();
      yield* parser.push(value);
    }
  } finally {
    await reader.cancel().catch(() => undefined);
  }
}
