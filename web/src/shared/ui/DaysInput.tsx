import { count } from '~/shared/lib/bytes';
import { daysOf } from '~/shared/lib/days';
import { AmountInput, type AmountProps } from './AmountInput';

export function DaysInput(props: AmountProps) {
  return <AmountInput {...props} read={daysOf} format={(days) => count(days, 'day')} />;
}
