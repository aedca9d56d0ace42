import type { Page } from 'playwright-core';

interface Rewriting {
  /** The fields whose strings are replaced, at any depth. */
  fields: string[];
  /** What takes their place. Without it, each text becomes nonsense of its own that begins with "zork". */
  value?: string;
}

/** Passes all responses of the API and its event stream through a filter. It runs in the page, because a route cannot pass on a stream. */
export async function rewriteResponses(page: Page, rewriting: Rewriting) {
  await page.addInitScript(({ fields, value }: Rewriting) => {
    const nonsense = (text: string) =>
      `zork ${text.replace(/[^a-z ]/g, '').replace(/[a-z]/g, (letter) => String.fromCharCode(97 + ((letter.charCodeAt(0) - 84) % 26)))}`;
    const rewritten = (found: unknown, field: string): unknown => {
      if (typeof found === 'string')
        return found && fields.includes(field) ? (value ?? nonsense(found)) : found;
      if (Array.isArray(found)) return found.map((item) => rewritten(item, field));
      if (typeof found !== 'object' || found === null) return found;
      return Object.fromEntries(
        Object.entries(found).map(([name, inner]) => [name, rewritten(inner, name)]),
      );
    };
    const json = (text: string) => JSON.stringify(rewritten(JSON.parse(text), ''));
    const events = () => {
      let rest = '';
      return new TransformStream<string, string>({
        transform(chunk, out) {
          const lines = (rest + chunk).split('\n');
          rest = lines.pop() ?? '';
          for (const line of lines)
            out.enqueue(
              `${/^data: ?\{/.test(line) ? `data: ${json(line.slice('data:'.length))}` : line}\n`,
            );
        },
      });
    };
    const fetchFromServer = window.fetch.bind(window);
    window.fetch = async (...request) => {
      const response = await fetchFromServer(...request);
      const type = response.headers.get('content-type') ?? '';
      if (type.includes('json')) return new Response(json(await response.text()), response);
      if (!type.includes('text/event-stream') || !response.body) return response;
      return new Response(
        response.body
          .pipeThrough(new TextDecoderStream())
          .pipeThrough(events())
          .pipeThrough(new TextEncoderStream()),
        response,
      );
    };
  }, rewriting);
}
