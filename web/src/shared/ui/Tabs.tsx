import { useEffect, useRef } from 'react';
import { useMediaQuery } from '@mantine/hooks';
import { Link } from '@tanstack/react-router';
import classes from './Tabs.module.css';

interface PageTab {
  label: string;
  to: string;
  /** Tells tabs apart that have the same `to`. */
  search?: object;
  isCurrent: boolean;
  count?: number;
}

/** Tabs that lead to other pages. */
export function PageTabs({ label, tabs }: { label: string; tabs: readonly PageTab[] }) {
  const row = useCurrentInView<HTMLElement>(tabs.find((tab) => tab.isCurrent)?.label);
  return (
    <nav ref={row} aria-label={label} className={classes.row}>
      {tabs.map((tab) => (
        <Link
          key={tab.label}
          to={tab.to}
          search={tab.search as never}
          className={classes.tab}
          activeOptions={{ exact: true, includeSearch: tab.search !== undefined }}
          aria-current={tab.isCurrent || undefined}
        >
          {tab.label}
          {tab.count === undefined ? null : <span className={classes.count}>{tab.count}</span>}
        </Link>
      ))}
    </nav>
  );
}

interface ViewProps<T> {
  label: string;
  views: readonly (readonly [view: NoInfer<T>, label: string])[];
  value: T;
  onChange: (view: NoInfer<T>) => void;
}

/** Tabs that change what one page or card shows. */
export function ViewTabs<T extends string | undefined>({
  label,
  views,
  value,
  onChange,
}: ViewProps<T>) {
  const row = useCurrentInView<HTMLDivElement>(value);
  return (
    <div ref={row} role="group" aria-label={label} className={classes.row}>
      {views.map(([view, text]) => (
        <button
          key={String(view)}
          type="button"
          className={classes.tab}
          aria-pressed={view === value}
          onClick={() => onChange(view)}
        >
          {text}
        </button>
      ))}
    </div>
  );
}

/** On a phone a row is longer than the screen. Only the row is scrolled to its current tab, so that the page keeps its place. */
function useCurrentInView<E extends HTMLElement>(current: string | undefined) {
  const row = useRef<E>(null);
  const isNarrow = useMediaQuery('(max-width: 767px)');
  useEffect(() => {
    const whole = row.current?.getBoundingClientRect();
    const tab = row.current
      ?.querySelector('[aria-current], [aria-pressed="true"]')
      ?.getBoundingClientRect();
    if (whole && tab)
      row.current?.scrollBy({ left: tab.left + tab.width / 2 - (whole.left + whole.width / 2) });
  }, [current, isNarrow]);
  return row;
}
