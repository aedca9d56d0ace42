import { useState } from 'react';
import { Button, Checkbox } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { AllowEntry } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { allows, howMany, type Changes } from '../model';
import { allowPlanQuery, useSetAllowList } from '../queries';

interface Props {
  project: string;
  cluster: string;
  list: readonly AllowEntry[];
  changed: Changes;
  /** The ETag of the saved list. */
  tag?: string;
  /** The user's own IP address. */
  address?: string;
  /** Whether the cluster's endpoint can be reached only from its own machine. */
  local: boolean;
  /** Adds the user's own address to the list. */
  onAdd: () => void;
  onClose: () => void;
  onApplied: () => void;
  /** Called if the saved list has changed since it was loaded. */
  onStale: () => void;
}

/** Shows the changes to the allow-list and applies them together. A user has to confirm being locked out, or opening the cluster. */
export function ApplyDialog({
  project,
  cluster,
  list,
  changed,
  tag,
  address,
  local,
  onAdd,
  onClose,
  onApplied,
  onStale,
}: Props) {
  const [sure, setSure] = useState(false);
  const { data: plan, error } = useQuery(allowPlanQuery(project, cluster, list));
  const act = useSetAllowList(project, cluster);
  const lockedOut = address !== undefined && !allows(list, address);
  const line = (title: string, entries: readonly AllowEntry[]) =>
    entries.length > 0 ? (
      <div>
        <strong>{title}</strong>
        <ul style={{ margin: 0, paddingLeft: 20 }}>
          {entries.map((e) => (
            <li key={e.cidr}>
              <code>{e.cidr}</code> {e.note}
            </li>
          ))}
        </ul>
      </div>
    ) : null;
  const opens = list.length === 0 && !local;
  const risk = opens
    ? 'An empty list lets any IP address connect.'
    : lockedOut
      ? 'The allow-list does not include your own IP address.'
      : undefined;
  const blocked = error ? error.message : sure ? undefined : risk;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Change who may connect to ${cluster}`}
      action={`Apply ${howMany(changed)} ${howMany(changed) === 1 ? 'change' : 'changes'}`}
      busy={act.isPending}
      error={act.error ?? error}
      blocked={blocked}
      onConfirm={() =>
        act.mutate(
          { list, tag },
          {
            onSuccess: () => {
              onApplied();
              onClose();
            },
            onError: (e) => isProblem(e, 412) && onStale(),
          },
        )
      }
    >
      {line('Added', changed.added)}
      {line('Removed', changed.removed)}
      {line('Note changed', changed.noted)}
      {list.length === 0 ? (
        <Sentence tone={local ? 'idle' : 'bad'} banner>
          The list will be empty.{' '}
          {local ? 'Only this server can connect' : `Any IP address can connect to ${cluster}`}.
        </Sentence>
      ) : null}
      {opens ? (
        <Checkbox
          label="Allow any IP address, including the removed ones"
          checked={sure}
          onChange={(e) => setSure(e.currentTarget.checked)}
        />
      ) : null}
      {plan ? (
        <PlanText
          plan={{ ...plan, warnings: list.length === 0 ? [] : plan.warnings }}
          steps={false}
        />
      ) : null}
      {lockedOut ? (
        <>
          <Sentence
            tone="warn"
            banner
            action={
              <Button variant="default" size="compact-sm" onClick={onAdd}>
                Add my address
              </Button>
            }
          >
            Your own address {address} is not in the list: you would lock yourself out.
          </Sentence>
          <Checkbox
            label="I understand"
            checked={sure}
            onChange={(e) => setSure(e.currentTarget.checked)}
          />
        </>
      ) : null}
    </ConfirmDialog>
  );
}
