// Virtual scrolling: a long list is split into pieces, and only the pieces near the viewport are rendered.

import { useEffect, useRef, useState } from 'react';

/** The number of rows in a piece. */
export const CHUNK = 20;
/** A list with at most this many rows is not split. */
const MAX_UNSPLIT_ROWS = 60;
/** How many pieces are rendered at first, before their positions are known. */
const INITIAL_PIECES = 2;
/** Pieces within this many px of the viewport are rendered. That is further than one key press moves the focus. */
const NEAR_PX = 800;

export interface Piece<T> {
  rows: readonly T[];
  /** The index of its first row in the list. */
  start: number;
  /** Whether it is rendered at first, before its position is known. */
  first: boolean;
}

/** Splits a list into pieces. A short list is a single piece. */
export function pieces<T>(rows: readonly T[]): Piece<T>[] {
  if (rows.length <= MAX_UNSPLIT_ROWS) return [{ rows, start: 0, first: true }];
  return Array.from({ length: Math.ceil(rows.length / CHUNK) }, (_, n) => ({
    rows: rows.slice(n * CHUNK, (n + 1) * CHUNK),
    start: n * CHUNK,
    first: n < INITIAL_PIECES,
  }));
}

/** The callback of each observed element. All pieces of all lists share one observer. */
const callbacks = new WeakMap<Element, (near: boolean) => void>();
let sharedObserver: IntersectionObserver | undefined;

function observer(): IntersectionObserver {
  sharedObserver ??= new IntersectionObserver(
    (entries) => {
      for (const entry of entries) callbacks.get(entry.target)?.(entry.isIntersecting);
    },
    { rootMargin: `${NEAR_PX}px 0px` },
  );
  return sharedObserver;
}

/**
 * Decides whether a piece is rendered (`drawn`): if it is the `whole` list, is near the viewport, or holds the focus. The caller puts the
 * ref `place` on its element. A piece that is not rendered takes up `height`: its last measured height, or else `guess`.
 */
export function usePiece<E extends HTMLElement>(first: boolean, whole: boolean, guess: number) {
  const place = useRef<E>(null);
  const [near, setNear] = useState(first);
  const [height, setHeight] = useState<number>();
  useEffect(() => {
    const element = place.current;
    if (whole || !element) return;
    callbacks.set(element, (isNear) => {
      if (!isNear && element.contains(document.activeElement)) return;
      if (!isNear) setHeight(element.offsetHeight);
      setNear(isNear);
    });
    observer().observe(element);
    return () => {
      observer().unobserve(element);
      callbacks.delete(element);
    };
  }, [whole]);
  return { place, drawn: whole || near, height: height ?? guess };
}
