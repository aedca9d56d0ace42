import type { ReactNode } from 'react';
import type { UseQueryResult } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import { useStanding } from '~/shared/lib/role';
import { ErrorCard } from './ErrorCard';
import { ErrorMessage } from './Message';
import { Sentence } from './Sentence';
import { Waiting } from './Skeletons';
import { Time } from './Time';

interface Props<T> {
  query: UseQueryResult<T>;
  /** What could not be loaded: "the backups". */
  things: string;
  skeleton?: ReactNode;
  children: (data: T) => ReactNode;
}

/**
 * Renders `children` with the data of a query, and until then a skeleton or the error. If a refetch fails, the earlier data stays, with a
 * notice.
 */
export function Loaded<T>({ query, things, skeleton, children }: Props<T>) {
  const { role, project } = useStanding();
  if (query.data !== undefined) {
    // A lost connection and an ended session have notices of their own.
    const failure = isProblem(query.error) && query.error.status !== 401 ? query.error : undefined;
    return (
      <>
        {failure ? (
          <Sentence tone="unknown" banner>
            Could not update {things} since{' '}
            <Time at={new Date(query.dataUpdatedAt).toISOString()} />.{' '}
            <ErrorMessage error={failure} />
          </Sentence>
        ) : null}
        {children(query.data)}
      </>
    );
  }
  if (query.isPending) return <Waiting>{skeleton}</Waiting>;
  if (isProblem(query.error, 403)) {
    return (
      <Sentence tone="warn" banner>
        The {role} role has no access to {things} in {project}. <ErrorMessage error={query.error} />
      </Sentence>
    );
  }
  return <ErrorCard error={query.error} things={things} retry={() => void query.refetch()} />;
}
