import type { DataChange } from '~/api/schema';
import { ChangeLink } from '~/features/changes';
import { useStanding } from '~/shared/lib/role';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';

/** Names the change before which a restore stops, and offers its undo instead. */
export function BeforeChange({ change }: { change: DataChange }) {
  const { project } = useStanding();
  return (
    <div role="status">
      <Sentence tone="idle" banner>
        The restore stops just before the change at <Time at={change.at} as="second" />, which{' '}
        {change.summary}.{' '}
        {change.cannot_undo || change.undone_by ? null : (
          <>
            To keep later writes,{' '}
            <ChangeLink project={project} change={change}>
              undo only this change
            </ChangeLink>
            .
          </>
        )}
      </Sentence>
    </div>
  );
}
