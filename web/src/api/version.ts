/**
 * The server gives each response and each event a version, and the higher one has the newer state.
 * This module remembers the version of each response body, so that the body needs no wrapper.
 */
const versions = new WeakMap<object, number>();

const isObject = (value: unknown): value is object => typeof value === 'object' && value !== null;

/** Returns the version of a response body. A response that the server only repeats has none. */
export function versionOf(body: unknown): number | undefined {
  return isObject(body) ? versions.get(body) : undefined;
}

/** Records the version of a body, and returns the body. */
export function withVersion<T>(body: T, version: number | undefined): T {
  if (isObject(body) && version) versions.set(body, version);
  return body;
}
