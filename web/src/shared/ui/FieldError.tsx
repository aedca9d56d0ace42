import { useLayoutEffect, useRef, useSyncExternalStore, type ReactNode } from 'react';
import { isProblem, type ApiProblem } from '~/api/problem';
import { ErrorMessage } from './Message';

/** The texts of the errors that fields show now, with one entry for each field. */
const shown = new Set<{ text: string }>();
const listeners = new Set<() => void>();

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Whether a field shows this error, so that the form does not repeat it. */
export function useIsShownAtField(error: unknown): boolean {
  return useSyncExternalStore(
    subscribe,
    () => isProblem(error) && [...shown].some(({ text }) => text === error.text),
  );
}

/**
 * Returns the `error` property of an input, if the server's error is about one of these fields of the request or a part of one, such as
 * `times[0]`. The form still gives the error to `ActError` or its dialog, which show it unless an input does.
 */
export function errorAt(error: unknown, ...fields: string[]): ReactNode {
  // An offer to install has a button, for which a field has no room.
  if (!isProblem(error) || error.install) return undefined;
  const path = error.field ?? (error.code === 'name_taken' ? 'name' : '');
  const isAbout = (field: string) =>
    path === field || path.startsWith(`${field}.`) || path.startsWith(`${field}[`);
  return fields.some(isAbout) ? <FieldError problem={error} /> : undefined;
}

function FieldError({ problem }: { problem: ApiProblem }) {
  const element = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    element.current?.closest('details')?.setAttribute('open', '');
    const entry = { text: problem.text };
    const notify = () => listeners.forEach((listener) => listener());
    shown.add(entry);
    notify();
    return () => {
      shown.delete(entry);
      notify();
    };
  }, [problem]);
  return (
    <span ref={element} role="alert">
      <ErrorMessage error={problem} />
    </span>
  );
}
