import { Button, Group } from '@mantine/core';
import { useQueryClient } from '@tanstack/react-query';
import { forgetLossRefusal } from '~/api/dataLoss';

/**
 * Repeats the dry run that failed with `error`, if one did. What it was refused for is often mended outside of Mainstay, so no event tells
 * when to ask again.
 */
export function CheckAgain({ error }: { error: unknown }) {
  const client = useQueryClient();
  const [plan] = client.getQueryCache().findAll({
    predicate: ({ queryKey, state }) => queryKey[1] === 'planned' && state.error === error,
  });
  if (!plan) return null;
  const check = () => {
    // If data would still be lost, the new refusal asks for the consent again.
    forgetLossRefusal();
    void client.refetchQueries({ queryKey: plan.queryKey, exact: true });
  };
  return (
    <Group>
      <Button variant="default" size="compact-sm" onClick={check}>
        Check again
      </Button>
    </Group>
  );
}
