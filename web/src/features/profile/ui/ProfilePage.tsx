import { Card, Stack, Switch, Text, useMantineColorScheme, SegmentedControl } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { meQuery } from '~/features/auth';
import { prefer, usePreference } from '~/shared/lib/preferences';
import { useTitle } from '~/shared/lib/title';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { Sentence } from '~/shared/ui/Sentence';
import { secondFactorQuery } from '../queries';
import { PasswordCard } from './PasswordCard';
import { PersonCard } from './PersonCard';
import { SecondFactorCard } from './SecondFactorCard';
import { SessionsCard } from './SessionsCard';
import classes from './Profile.module.css';

/** The page with the user's own account, sessions and appearance settings. */
export function ProfilePage() {
  useTitle('Profile');
  const query = useQuery(meQuery);
  return (
    <>
      <PageHead title="Profile" />
      <Loaded query={query} things="your profile">
        {(me) => (
          <div className={classes.cards}>
            {me.kind === 'user' ? (
              <>
                <PersonCard key={me.id} me={me} />
                <PasswordCardIfSet />
                <SecondFactorCard />
                <SessionsCard />
              </>
            ) : (
              <Sentence tone="idle">
                You are signed in with the API token {me.name}, which has no password and no
                sessions.
              </Sentence>
            )}
            <AppearanceCard />
          </div>
        )}
      </Loaded>
    </>
  );
}

/** A user who is linked to the identity provider has no password. */
function PasswordCardIfSet() {
  const { data } = useQuery(secondFactorQuery);
  return data?.has_password === false ? null : <PasswordCard />;
}

const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** The appearance settings, which are saved only in this browser. */
function AppearanceCard() {
  const { colorScheme, setColorScheme } = useMantineColorScheme();
  const [compact, hour12, singleKeys, screenReader] = [
    usePreference('compact'),
    usePreference('hour12'),
    usePreference('singleKeys'),
    usePreference('screenReader'),
  ];
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Appearance">
      <h2 className={classes.title}>Appearance</h2>
      <Stack gap="md">
        <SegmentedControl
          aria-label="Theme"
          value={colorScheme}
          onChange={(next) => setColorScheme(next as typeof colorScheme)}
          data={[
            { value: 'light', label: 'Light' },
            { value: 'dark', label: 'Dark' },
            { value: 'auto', label: 'System' },
          ]}
        />
        <Switch
          label="Compact rows"
          checked={compact}
          onChange={(e) => prefer({ compact: e.currentTarget.checked })}
        />
        <Switch
          label="24-hour clock"
          checked={!hour12}
          onChange={(e) => prefer({ hour12: !e.currentTarget.checked })}
        />
        <Switch
          label="Single-key shortcuts"
          description="For example g c, j, k and b"
          checked={singleKeys}
          onChange={(e) => prefer({ singleKeys: e.currentTarget.checked })}
        />
        <Switch
          label="Screen reader mode in the terminal"
          checked={screenReader}
          onChange={(e) => prefer({ screenReader: e.currentTarget.checked })}
        />
        <Text size="sm" c="dimmed">
          Times are shown in {zone}, the time zone of this browser. These settings are saved in this
          browser only.
        </Text>
      </Stack>
    </Card>
  );
}
