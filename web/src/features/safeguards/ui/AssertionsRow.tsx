import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { Cluster } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { ErrorMessage } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { assertionsQuery } from '../queries';
import { AssertionsDialog } from './AssertionsDialog';
import { Row } from './Row';
import classes from './Safeguards.module.css';

/** Lists the assertions: the user's own queries that each restore test runs on the restored data. The page calls them checks. */
export function AssertionsRow({ project, cluster }: { project: string; cluster: Cluster }) {
  const query = useQuery(assertionsQuery(project, cluster.name));
  const [open, setOpen] = useState(false);
  const all = query.data?.assertions;
  const action = all ? (
    <ActButton needs="admin" variant="default" size="compact-sm" onClick={() => setOpen(true)}>
      {all.length > 0 ? 'Change checks…' : 'Add checks…'}
    </ActButton>
  ) : null;
  // The status 409 means that the engine does not support assertions, which is not shown as a failure.
  const refused = isProblem(query.error, 409) ? (
    <span className={classes.dim}>
      <ErrorMessage error={query.error} />
    </span>
  ) : query.error ? (
    <Sentence tone="bad">
      <ErrorMessage error={query.error} />
    </Sentence>
  ) : null;
  return (
    <Row label="Restore test checks" action={action}>
      {!all ? (
        refused
      ) : all.length === 0 ? (
        <span className={classes.dim}>Only the built-in checks run. No custom checks yet.</span>
      ) : (
        `${count(all.length, 'custom check')}: ${all.map((a) => a.name).join(', ')}.`
      )}
      {open && query.data ? (
        <AssertionsDialog
          project={project}
          cluster={cluster.name}
          kept={query.data}
          onStale={() => void query.refetch()}
          onClose={() => setOpen(false)}
        />
      ) : null}
    </Row>
  );
}
