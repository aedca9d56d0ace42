import { Button, Popover, Stack, Text, UnstyledButton } from '@mantine/core';
import { useQueryClient } from '@tanstack/react-query';
import { reconnect } from '~/api/events';
import { lastContact, useConnection } from '~/api/connection';
import { useNow } from '~/shared/lib/now';
import { wall } from '~/shared/lib/time';
import { usePreference } from '~/shared/lib/preferences';
import { Time } from '~/shared/ui/Time';
import classes from './LiveIndicator.module.css';

function LastContact() {
  useNow(1000);
  return (
    <Text size="sm">
      Last contact with the server at <Time at={lastContact()} as="seconds" />.
    </Text>
  );
}

/** Shows whether the page gets live updates. */
export function LiveIndicator() {
  const { link, lostAt, signedOut } = useConnection();
  const hour12 = usePreference('hour12');
  const client = useQueryClient();
  const words = {
    connecting: 'Connecting…',
    live: 'Live',
    polling: 'Every few seconds',
    reconnecting: 'Reconnecting…',
    offline: `Offline since ${lostAt ? wall(lostAt, { hour12 }, true) : ''}`,
  };
  const word = signedOut ? 'Signed out' : words[link];
  const reconnectNow = () => {
    reconnect();
    void client.invalidateQueries();
  };
  return (
    <Popover width={280} position="bottom-end" withinPortal>
      <Popover.Target>
        <UnstyledButton
          className={classes.button}
          data-link={signedOut ? 'offline' : link}
          aria-label={`Connection: ${word}`}
        >
          <span className={classes.dot} aria-hidden />
          <span className={classes.word}>{word}</span>
        </UnstyledButton>
      </Popover.Target>
      <Popover.Dropdown>
        <Stack gap="sm">
          <LastContact />
          {link === 'polling' ? (
            <Text size="sm">No live updates: the page refreshes every few seconds.</Text>
          ) : null}
          <Button variant="default" onClick={reconnectNow}>
            Reconnect now
          </Button>
        </Stack>
      </Popover.Dropdown>
    </Popover>
  );
}
