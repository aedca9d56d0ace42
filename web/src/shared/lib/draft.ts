import { useEffect, useState, type Dispatch, type SetStateAction } from 'react';
import { isProblem } from '~/api/problem';

const PREFIX = 'mainstay-draft:';
/** Matches a private key or a URL with a login, which may be pasted into a field that is not meant for secrets. */
const STRAY_SECRET = /PRIVATE KEY|:\/\/[^\s/"]*@/;

/** Runs `action` on this tab's storage. If the browser refuses that, forms work without stored drafts. */
function withStorage<T>(action: (storage: Storage) => T): T | undefined {
  try {
    return action(sessionStorage);
  } catch {
    return undefined;
  }
}

function toJson(value: unknown, secrets: readonly string[]): string {
  return JSON.stringify({ value }, (key, part: unknown) =>
    secrets.includes(key) ? undefined : part,
  );
}

/** Returns the stored draft. One that was made from another initial value is ignored, because it would undo what has changed since. */
function load<T>(key: string, initial: T, secrets: readonly string[]): T {
  const stored = withStorage((storage) => {
    const [base, draft] = JSON.parse(storage.getItem(key) ?? '[]') as [string?, string?];
    return draft && base === toJson(initial, secrets)
      ? (JSON.parse(draft) as { value: T })
      : undefined;
  });
  if (!stored) return initial;
  return secrets.length > 0 ? { ...initial, ...stored.value } : stored.value;
}

/**
 * The state of a form that survives a reload and the browser's Back button. Any other way of closing the form discards it. `name` is
 * unique on the page. The properties that `secrets` names are never stored.
 */
export function useDraft<T>(
  name: string,
  initial: T | (() => T),
  secrets: readonly string[] | ((draft: T) => readonly string[]) = [],
): [T, Dispatch<SetStateAction<T>>] {
  const secretsIn = (value: T) => (typeof secrets === 'function' ? secrets(value) : secrets);
  const [key] = useState(`${PREFIX}${location.pathname}:${name}`);
  const [first] = useState(initial);
  const [draft, setDraft] = useState(() => load(key, first, secretsIn(first)));
  const base = toJson(first, secretsIn(first));
  const json = toJson(draft, secretsIn(draft));
  useEffect(() => {
    const discard = () => withStorage((storage) => storage.removeItem(key));
    if (json === base || STRAY_SECRET.test(json)) {
      discard();
      return undefined;
    }
    withStorage((storage) => storage.setItem(key, JSON.stringify([base, json])));
    let wentBack = false;
    const onBack = () => {
      wentBack = true;
    };
    // A capturing listener runs before the router's, which removes the form.
    addEventListener('popstate', onBack, true);
    return () => {
      removeEventListener('popstate', onBack, true);
      if (!wentBack) discard();
    };
  }, [key, base, json]);
  return [draft, setDraft];
}

/** Deletes all stored drafts, so that the next user of this tab does not see them. */
export function discardDrafts() {
  withStorage((storage) => {
    for (const key of Object.keys(storage)) if (key.startsWith(PREFIX)) storage.removeItem(key);
  });
}

/**
 * A draft with the ETag of what it was made from, so that saving it cannot overwrite a change that another user made meanwhile.
 * After the server has refused it for that reason, the draft starts again from the current state.
 */
export function useTaggedDraft<T>(
  name: string,
  current: T,
  currentTag: string | undefined,
  error: unknown,
) {
  const [draft, setDraft] = useDraft(name, current);
  const [tag, setTag] = useState(currentTag);
  if (isProblem(error, 412) && tag !== currentTag) {
    setDraft(current);
    setTag(currentTag);
  }
  return { draft, setDraft, tag };
}
