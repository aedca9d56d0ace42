import { useState } from 'react';
import { isProblem } from '~/api/problem';

/**
 * A draft with the ETag of what it was made from, so that saving it cannot overwrite a change that another user made meanwhile.
 * After the server has refused it for that reason, the draft starts again from the current state.
 */
export function useTaggedDraft<T>(current: T, currentTag: string | undefined, error: unknown) {
  const [draft, setDraft] = useState(current);
  const [tag, setTag] = useState(currentTag);
  if (isProblem(error, 412) && tag !== currentTag) {
    setDraft(current);
    setTag(currentTag);
  }
  return { draft, setDraft, tag };
}
