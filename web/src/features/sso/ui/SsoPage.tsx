import { Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { meQuery } from '~/features/auth';
import { useTitle } from '~/shared/lib/title';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ssoQuery } from '../queries';
import { Accounts } from './Accounts';
import { Mappings } from './Mappings';
import { OwnAccount } from './OwnAccount';
import { Provider } from './Provider';

/** Everybody sees their own account here. Administrators also see the settings. */
export function SsoPage() {
  useTitle('Single sign-on');
  const { data: me } = useQuery(meQuery);
  return (
    <>
      <PageHead title="Single sign-on" />
      <Stack gap="lg">
        {me?.kind === 'user' ? <OwnAccount /> : null}
        {me?.administrator ? <Settings projects={me.roles.map((r) => r.project)} /> : null}
      </Stack>
    </>
  );
}

function Settings({ projects }: { projects: string[] }) {
  const query = useQuery(ssoQuery);
  return (
    <Loaded query={query} things="the settings of single sign-on">
      {(sso) => (
        <>
          <Provider sso={sso} />
          {sso.provider ? <Mappings mappings={sso.mappings} projects={projects} /> : null}
          {sso.provider ? <Accounts /> : null}
        </>
      )}
    </Loaded>
  );
}
