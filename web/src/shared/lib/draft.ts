import { useEffect, useState, type Dispatch, type SetStateAction } from 'react';
import { isProblem } from '~/api/problem';
import { isEqual, rebase } from './rebase';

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

type Secrets<T> = readonly string[] | ((draft: T) => readonly string[]);

/** The state of a form, which is stored while it differs from `first`. */
function useStoredDraft<T>(
  name: string,
  first: T,
  secrets: Secrets<T>,
): [T, Dispatch<SetStateAction<T>>] {
  const secretsIn = (value: T) => (typeof secrets === 'function' ? secrets(value) : secrets);
  const [key] = useState(`${PREFIX}${location.pathname}:${name}`);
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

/**
 * The state of a form that survives a reload and the browser's Back button. Any other way of closing the form discards it. `name` is
 * unique on the page. The properties that `secrets` names are never stored.
 */
export function useDraft<T>(name: string, initial: T | (() => T), secrets: Secrets<T> = []) {
  const [first] = useState(initial);
  return useStoredDraft(name, first, secrets);
}

/**
 * A draft of something that the server has. When `saved` changes, what the user has not edited follows it, so that saving the draft
 * does not undo another user's change. A form that stays open calls the third value after it has saved the draft.
 */
export function useEditDraft<T>(name: string, saved: T) {
  const [base, setBase] = useState(saved);
  const [draft, setDraft] = useStoredDraft(name, base, []);
  if (!isEqual(base, saved)) {
    setDraft(rebase(draft, base, saved));
    setBase(saved);
  }
  const markSaved = () => setBase(draft);
  return [draft, setDraft, markSaved] as const;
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
