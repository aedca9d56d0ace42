import { Table } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import type { Changed } from '../model';
import { settingsPlanQuery, usePatchSettings } from '../queries';

interface Props {
  project: string;
  cluster: string;
  changes: readonly Changed[];
  /** The ETag of the settings that were edited. */
  tag?: string;
  /** Gets the server's refusal, if there was one. */
  onClose: (error: unknown) => void;
  onDone: () => void;
  /** Called if somebody else has changed the settings, so that the caller loads them again. */
  onStale: () => void;
}

/** Shows the old and the new value of each changed setting and whether it needs a restart, and applies the changes. */
export function ReviewDialog({ project, cluster, changes, tag, onClose, onDone, onStale }: Props) {
  const settings = Object.fromEntries(
    changes.map((c) => [c.parameter.name, c.reset ? null : c.to]),
  );
  const { data: plan, error } = useQuery(settingsPlanQuery(project, cluster, settings));
  const act = usePatchSettings(project, cluster);
  const restarts = changes.some((c) => c.parameter.needs_restart);
  return (
    <ConfirmDialog
      opened
      onClose={() => onClose(act.error ?? error)}
      title={`Change settings of ${cluster}`}
      action="Apply"
      busy={act.isPending}
      error={act.error ?? error}
      blocked={error ? error.message : plan ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { settings, tag },
          { onSuccess: onDone, onError: (e) => isProblem(e, 412) && onStale() },
        )
      }
    >
      <Table aria-label="Changes">
        <Table.Thead>
          <Table.Tr>
            <Table.Th>Parameter</Table.Th>
            <Table.Th>Old</Table.Th>
            <Table.Th>New</Table.Th>
            <Table.Th>Effect</Table.Th>
          </Table.Tr>
        </Table.Thead>
        <Table.Tbody>
          {changes.map((c) => (
            <Table.Tr key={c.parameter.name}>
              <Table.Td>
                <code>{c.parameter.name}</code>
              </Table.Td>
              <Table.Td style={{ overflowWrap: 'anywhere' }}>{c.from || '(empty)'}</Table.Td>
              <Table.Td style={{ overflowWrap: 'anywhere' }}>{c.to || '(empty)'}</Table.Td>
              <Table.Td>
                {c.parameter.needs_restart ? 'Requires restart' : 'Applies immediately'}
              </Table.Td>
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
      {restarts ? (
        <Sentence tone="warn">
          Applying does not restart the cluster. Some of these changes wait for its next restart.
        </Sentence>
      ) : null}
      {plan ? <PlanText plan={plan} steps={false} /> : null}
    </ConfirmDialog>
  );
}
