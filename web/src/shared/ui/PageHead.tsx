import { useEffect, useRef, type ReactNode } from 'react';
import classes from './PageHead.module.css';

interface Props {
  title: ReactNode;
  /** Identifies the page's subject. It is not shown; when it changes, the heading may take the focus again. */
  name?: string;
  count?: number;
  children?: ReactNode;
}

/** Whether a page was shown before this one since the browser loaded the app. */
let opened = false;

/** The page's one `h1`, which takes the focus after a navigation, and its main actions. */
export function PageHead({ title, name, count, children }: Props) {
  const head = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    // The first page after a load leaves the focus alone. A later one takes it only if no element has it.
    if (!opened) {
      opened = true;
      return;
    }
    if (document.activeElement === document.body || document.activeElement === null)
      head.current?.focus({ preventScroll: true });
  }, [name]);
  return (
    <div className={classes.head}>
      <h1 ref={head} tabIndex={-1} className={classes.title}>
        {title}
        {count === undefined ? null : <span className={classes.count}>{count}</span>}
      </h1>
      {children ? <div className={classes.actions}>{children}</div> : null}
    </div>
  );
}
