import { useState } from 'react';
import { Card, Group, Stack, Text, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { CliLogin } from '~/api/schema';
import { meQuery } from '~/features/auth';
import { useTitle } from '~/shared/lib/title';
import { ActError } from '~/shared/ui/ErrorCard';
import { Facts } from '~/shared/ui/Facts';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { useDecideCliLogin, useFindCliLogin } from '../queries';

/** Where `mainstay login` sends the user. The code is typed and never read from the address, so that a link alone approves nothing. */
export function CliLoginPage() {
  useTitle('Sign in a command line');
  const [code, setCode] = useState('');
  const find = useFindCliLogin();
  return (
    <>
      <PageHead title="Sign in a command line" />
      <Card withBorder padding="md" radius="md" maw={560}>
        {find.data ? (
          <Decide login={find.data} />
        ) : (
          <form
            onSubmit={(e) => {
              e.preventDefault();
              find.mutate(code);
            }}
          >
            <Stack gap="md">
              <TextInput
                label="Code"
                description={
                  <>
                    The code that <code>mainstay login</code> shows in your terminal
                  </>
                }
                value={code}
                onChange={(e) => setCode(e.currentTarget.value)}
                autoComplete="off"
                autoCapitalize="characters"
                spellCheck={false}
                required
                withAsterisk={false}
              />
              <ActError error={find.error} />
              <ActButton type="submit" loading={find.isPending} style={{ alignSelf: 'flex-start' }}>
                Continue
              </ActButton>
            </Stack>
          </form>
        )}
      </Card>
    </>
  );
}

function Decide({ login }: { login: CliLogin }) {
  const { data: me } = useQuery(meQuery);
  const act = useDecideCliLogin(login.code);
  if (act.isSuccess) {
    return (
      <div role="status">
        {act.variables === 'approve' ? (
          <Sentence tone="good">
            The login is approved. Return to your terminal. You can end its session under Profile.
          </Sentence>
        ) : (
          <Sentence tone="idle">The login is denied.</Sentence>
        )}
      </div>
    );
  }
  return (
    <Stack gap="md">
      <Facts
        facts={[
          ['Code', login.code],
          ['Calls itself', login.client],
          ['From address', login.address],
          ['Asked', <Time key="asked" at={login.created_at} as="age" />],
        ]}
      />
      <Text>This command line will act as {me?.name}, with all of your roles.</Text>
      <Sentence tone="warn">
        Approve only if you ran the command yourself just now. If somebody sent you this code, deny
        it.
      </Sentence>
      <ActError error={act.error} />
      <Group gap="sm">
        <ActButton variant="default" disabled={act.isPending} onClick={() => act.mutate('deny')}>
          Deny
        </ActButton>
        <ActButton disabled={act.isPending} onClick={() => act.mutate('approve')}>
          Approve
        </ActButton>
      </Group>
    </Stack>
  );
}
