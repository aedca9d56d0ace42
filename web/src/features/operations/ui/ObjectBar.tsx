import { Fragment, useEffect, useState, type ReactNode } from 'react';
import { Button } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Operation } from '~/api/schema';
import { serverNow, useNow } from '~/shared/lib/now';
import { Drawer } from '~/shared/ui/Drawer';
import { active, OperationBar } from '~/shared/ui/OperationBar';
import { doingText, doneText } from '../done';
import { barsOf, title } from '../model';
import { clusterOperationsQuery, useMyOperations, withBar } from '../queries';
import { OperationSteps } from './OperationSteps';

/** The IDs of the operations whose results the user has closed. The set outlives the component, so they stay closed on other pages. */
const dismissed = new Set<string>();

/** A banner above a cluster's tabs. Only the first banner gets `more`, the button that shows the others. */
export interface Banner {
  key: string;
  /** Urgent banners come first. An operation is urgent if it was started in this browser and is active or has failed. */
  urgent?: boolean;
  render: (more: ReactNode) => ReactNode;
}

interface Props {
  project: string;
  cluster: string;
  /** The ID of a deleted cluster, which the API does not find by its name. */
  id?: string;
  /** Replaces the default text of a succeeded operation, unless it returns nothing. */
  result?: (o: Operation) => ReactNode;
  /** An additional button in the bar of an operation. */
  action?: (o: Operation) => ReactNode;
  /** The banners that are not operations, such as alerts. */
  others: readonly Banner[];
}

/** Shows the operations of a cluster and its other banners: the first one, and the rest on request. */
export function ObjectBar({ project, cluster, id, result, action, others }: Props) {
  const [expanded, setExpanded] = useState(false);
  const { data } = useQuery(clusterOperationsQuery(project, cluster, id));
  const [opened, setOpened] = useState<string>();
  const [, rerender] = useState(0);
  useNow(1000);
  useEffect(() => {
    return withBar(cluster);
  }, [cluster]);
  const mine = useMyOperations();
  const isMine = (operationId: string) => mine.has(operationId);
  const operations = data?.items ?? [];
  const inDrawer = operations.find((o) => o.id === opened);
  const close = (o: Operation) => {
    // The user's other ended operations are dismissed too, or closing one result would bring up the one before.
    for (const other of operations)
      if (other === o || (isMine(other.id) && !active(other))) dismissed.add(other.id);
    rerender((n) => n + 1);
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
  const banners = [
    ...barsOf(operations, serverNow(), dismissed, isMine).map(bar),
    ...others,
  ].toSorted((a, b) => Number(b.urgent ?? false) - Number(a.urgent ?? false));
  if (expanded && banners.length < 2) setExpanded(false);
  const more =
    banners.length > 1 ? (
      <Button
        variant="default"
        size="compact-sm"
        aria-expanded={expanded}
        onClick={() => setExpanded(!expanded)}
      >
        {expanded ? 'Show less' : `${banners.length - 1} more`}
      </Button>
    ) : null;
  return (
    <>
      {banners.slice(0, expanded ? undefined : 1).map((b, n) => (
        <Fragment key={b.key}>{b.render(n === 0 ? more : null)}</Fragment>
      ))}
      <Drawer
        opened={inDrawer !== undefined}
        onClose={() => setOpened(undefined)}
        title={inDrawer ? title(inDrawer) : ''}
      >
        {inDrawer ? <OperationSteps project={project} operation={inDrawer} /> : null}
      </Drawer>
    </>
  );
}
