import { Fragment, useEffect, useState, type ReactNode } from 'react';
import { Button } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Operation } from '~/api/schema';
import { serverNow, useNow } from '~/shared/lib/now';
import { Drawer } from '~/shared/ui/Drawer';
import { active, OperationBar } from '~/shared/ui/OperationBar';
import { doingText, doneText } from '../done';
import { barsOf, title } from '../model';
import { clusterOperationsQuery, isMine, withBar } from '../queries';
import { OperationSteps } from './OperationSteps';

const read = new Set<string>();

/** Something else that the page has to say. `more` is the button that shows the rest, for the banner that comes first. */
export interface Banner {
  key: string;
  /** It comes before operations, except for one that was asked for here and has not succeeded. */
  urgent?: boolean;
  render: (more: ReactNode) => ReactNode;
}

interface Props {
  project: string;
  cluster: string;
  id?: string;
  /** More than a sentence of what was done, where there is more to say. */
  result?: (o: Operation) => ReactNode;
  action?: (o: Operation) => ReactNode;
  others: readonly Banner[];
}

/** The one banner of a cluster: what is being done to it, or what is wrong with it. A result stays until it is closed. */
export function ObjectBar({ project, cluster, id, result, action, others }: Props) {
  const [expanded, setExpanded] = useState(false);
  const { data } = useQuery(clusterOperationsQuery(project, cluster, id));
  const [opened, setOpened] = useState<string>();
  const [, again] = useState(0);
  useNow(1000);
  useEffect(() => {
    return withBar(cluster);
  }, [cluster]);
  const all = data?.items ?? [];
  const shown = all.find((o) => o.id === opened);
  const close = (o: Operation) => {
    // What ended before it was read too: closing one must not bring up the one before.
    for (const other of all) if (other === o || (isMine(other.id) && !active(other))) read.add(other.id);
    again((n) => n + 1);
  };
  const bar = (o: Operation): Banner => ({
    key: o.id,
    urgent: isMine(o.id) && (active(o) || o.status === 'failed'),
    render: (more) => (
      <OperationBar
        operation={o}
        title={title(o)}
        doing={doingText(o)}
        result={result?.(o) ?? doneText(o)}
        actions={
          <>
            {action?.(o)}
            <Button variant="subtle" size="compact-sm" onClick={() => setOpened(o.id)}>
              Details
            </Button>
            {active(o) ? null : (
              <Button variant="subtle" size="compact-sm" onClick={() => close(o)}>
                Close
              </Button>
            )}
            {more}
          </>
        }
      />
    ),
  });
  const banners = [...barsOf(all, serverNow(), read, isMine).map(bar), ...others].toSorted((a, b) => Number(b.urgent ?? false) - Number(a.urgent ?? false));
  if (expanded && banners.length < 2) setExpanded(false);
  const more =
    banners.length > 1 ? (
      <Button variant="default" size="compact-sm" aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
        {expanded ? 'Show less' : `${banners.length - 1} more`}
      </Button>
    ) : null;
  return (
    <>
      {banners.slice(0, expanded ? undefined : 1).map((b, n) => (
        <Fragment key={b.key}>{b.render(n === 0 ? more : null)}</Fragment>
      ))}
      <Drawer opened={shown !== undefined} onClose={() => setOpened(undefined)} title={shown ? title(shown) : ''}>
        {shown ? <OperationSteps project={project} operation={shown} /> : null}
      </Drawer>
    </>
  );
}
