import { useEffect } from 'react';
import { say } from './announce';

let parts: readonly string[] = [];
let trouble = false;

function write() {
  document.title = `${trouble ? '(!) ' : ''}${[...parts, 'Mainstay'].join(' · ')}`;
}

/** Sets the document's title to the breadcrumbs, the nearest first. A changed title is announced to screen readers. */
export function useTitle(...now: string[]) {
  const text = now.join('\n');
  useEffect(() => {
    const changed = parts.join('\n') !== text;
    parts = text.split('\n').filter(Boolean);
    write();
    if (changed) say(document.title);
  }, [text]);
}

/** Sets whether the title begins with "(!)", which shows on the browser's tab that a cluster of the project has a bad status. */
export function setTrouble(now: boolean) {
  if (now === trouble) return;
  trouble = now;
  write();
}
