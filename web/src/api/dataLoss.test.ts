import { expect, test } from 'vitest';
import { allowLoss, forgetLossRefusal, noteLossRefusal, withLossConsent } from './dataLoss';
import { ApiProblem } from './problem';

const restart = (cluster: string) =>
  new Request(`http://localhost/api/v1/clusters/${cluster}/restart?project=lab`, {
    method: 'POST',
    body: '{}',
  });
const queryOf = async (request: Request) => new URL((await withLossConsent(request)).url).search;

test('a loss is accepted only for the refused request, and only while its dialog is open', async () => {
  noteLossRefusal(
    restart('shop'),
    new ApiProblem(409, {
      actions: [{ kind: 'option_allow_data_loss', command: '--allow-data-loss' }],
    }),
  );
  expect(await queryOf(restart('shop'))).toBe('?project=lab');
  allowLoss(true);
  expect(await queryOf(restart('shop'))).toBe('?project=lab&allow_data_loss=true');
  expect(await (await withLossConsent(restart('shop'))).text()).toBe('{}');
  expect(await queryOf(restart('other'))).toBe('?project=lab');
  forgetLossRefusal();
  expect(await queryOf(restart('shop'))).toBe('?project=lab');
});
